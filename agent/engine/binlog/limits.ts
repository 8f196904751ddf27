/** Checks the variables that the agent does not watch continuously, for `rex agent --check`. */
import { judge, limitRow, type Requirement, type EngineCheck } from "../requirements.ts";
import { codeOf, type ConnectionTarget, textOf, withConnection } from "./connection/connection.ts";
import { type BinlogEngine, settingsOf } from "./settings.ts";

export const ANSWER_MS = 6_000;
/**
 * MySQL's ER_WRONG_COMPRESSION_ALGORITHM_CLIENT. The login fails, so the setting cannot be read and is inferred from
 * this error.
 */
const WRONG_COMPRESSION = 3_922;

export function limitRows(engine: BinlogEngine): Requirement<{ settings: Record<string, string> }>[] {
  const unwatched = settingsOf(engine).filter(({ guarantees, setup }) => !guarantees && setup !== "live");
  return unwatched.map((limit) => {
    const { name, wanted, remedy, setup, isGiven } = limit;
    // MySQL's persisted variables override its option files.
    const reset = engine === "mysql" ? `run \`RESET PERSIST IF EXISTS ${name}\`, ` : "";
    const usual = `${reset}write ${name} = ${wanted} to the server's option file, and restart it`;
    const row = limitRow({ ...limit, isShown: Boolean(setup ?? isGiven) }, () => remedy ?? usual);
    return Object.assign(row, setup === "stops" && { setup }, setup === "restart" && { sameAs: ["log-incomplete"] });
  });
}

type Targets = Record<"own" | "replicator", ConnectionTarget>;

/** Returns no checks if the server does not respond, which another check reports. */
export async function limitChecks(targets: Targets): Promise<EngineCheck[]> {
  return (await askLimits(targets)).limits;
}

/** Like `limitChecks`, but also returns the variables that were checked. */
export async function askLimits(
  targets: Targets,
): Promise<{ limits: EngineCheck[]; variables: Record<string, string> | null }> {
  try {
    const rows = await withConnection(targets.own, (own) => own.ask("SHOW GLOBAL VARIABLES", ANSWER_MS));
    const variables = Object.fromEntries(rows.map((row) => [String(row["Variable_name"]), textOf(row["Value"])]));
    const settings = { ...variables };
    if (targets.replicator.tls?.()) delete settings["require_secure_transport"];
    const limits = await judge(limitRows("persisted_globals_load" in settings ? "mysql" : "mariadb"), { settings });
    return { limits, variables };
  } catch (error) {
    const settings = codeOf(error) === WRONG_COMPRESSION ? { protocol_compression_algorithms: "zlib or zstd" } : {};
    return { limits: await judge(limitRows("mysql"), { settings }), variables: null };
  }
}
