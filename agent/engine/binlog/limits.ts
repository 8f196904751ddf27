/** Checks the variables that the agent does not watch continuously, for `rex agent --check`. */
import { evaluateRequirements, toLimitRequirement, type Requirement, type EngineCheck } from "../requirements.ts";
import { getErrorCode, type ConnectionTarget, columnText, withConnection } from "./connection/connection.ts";
import { type BinlogEngine, listRequiredSettings } from "./settings.ts";

export const CHECK_QUERY_TIMEOUT_MS = 6_000;
/**
 * MySQL's ER_WRONG_COMPRESSION_ALGORITHM_CLIENT. The login fails, so the agent cannot read
 * `protocol_compression_algorithms`, and infers a wrong value from this error.
 */
const WRONG_COMPRESSION = 3_922;

export function limitRows(engine: BinlogEngine): Requirement<{ settings: Record<string, string> }>[] {
  const unwatched = listRequiredSettings(engine).filter(({ guarantees, setup }) => !guarantees && setup !== "live");
  return unwatched.map((limit) => {
    const { name, wanted, remedy, setup, isGiven } = limit;
    // MySQL's persisted variables override its option files.
    const reset = engine === "mysql" ? `run \`RESET PERSIST IF EXISTS ${name}\`, ` : "";
    const defaultRemedy = `${reset}write ${name} = ${wanted} to the server's option file, and restart it`;
    const row = toLimitRequirement({ ...limit, isShown: Boolean(setup ?? isGiven) }, () => remedy ?? defaultRemedy);
    return Object.assign(row, setup === "stops" && { setup }, setup === "restart" && { sameAs: ["log-incomplete"] });
  });
}

type LimitTargets = Record<"own" | "replicator", ConnectionTarget>;

/**
 * Reads the server's variables and checks them. If the server does not respond, the result is empty, because another
 * check reports that.
 */
export async function limitChecks(targets: LimitTargets): Promise<EngineCheck[]> {
  return (await queryLimitChecks(targets)).limits;
}

/** Like `limitChecks`, but also returns the variables that were checked. */
export async function queryLimitChecks(
  targets: LimitTargets,
): Promise<{ limits: EngineCheck[]; variables: Record<string, string> | null }> {
  try {
    const rows = await withConnection(targets.own, (own) => own.query("SHOW GLOBAL VARIABLES", CHECK_QUERY_TIMEOUT_MS));
    const variables = Object.fromEntries(rows.map((row) => [String(row["Variable_name"]), columnText(row["Value"])]));
    const settings = { ...variables };
    if (targets.replicator.tls?.()) delete settings["require_secure_transport"];
    const limits = await evaluateRequirements(limitRows("persisted_globals_load" in settings ? "mysql" : "mariadb"), {
      settings,
    });
    return { limits, variables };
  } catch (error) {
    const settings =
      getErrorCode(error) === WRONG_COMPRESSION ? { protocol_compression_algorithms: "zlib or zstd" } : {};
    return { limits: await evaluateRequirements(limitRows("mysql"), { settings }), variables: null };
  }
}
