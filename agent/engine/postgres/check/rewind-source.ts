/** Whether the other members would let pg_rewind read their files if they were the primary. Checked before it is needed. */
import type { EngineCheck } from "../../engine.ts";
import { failing, warning, well } from "../../check-result.ts";
import { ServerConnection, type ConnectionTarget } from "../connection/connection.ts";
import type { PostgresOptions } from "../options.ts";
import { remedyFor } from "./remedies.ts";

const ASK_MS = 2_000;
/** The functions that pg_rewind calls on its source (its manual, "Notes"). */
export const FUNCTIONS = [
  "pg_ls_dir(text, boolean, boolean)",
  "pg_stat_file(text, boolean)",
  "pg_read_binary_file(text)",
  "pg_read_binary_file(text, bigint, bigint, boolean)",
];
export const MAY_READ = FUNCTIONS.map((each) => `has_function_privilege(oid, 'pg_catalog.${each}', 'execute')`).join(
  " AND ",
);
/** The roles that could be a member's, and whether each may call them. */
export const READERS_SQL = `SELECT json_object_agg(rolname, ${MAY_READ}) AS readers FROM pg_roles WHERE rolcanlogin AND (rolreplication OR rolsuper)`;

interface Rewinding {
  /** The other members' servers, with a database. */
  sources: readonly { name: string; target: ConnectionTarget }[];
  /** The role that pg_rewind logs in with. */
  user: string;
  /** What this server says to `READERS_SQL`. Rights are replicated, so it knows them while a source refuses the login. */
  readers: Readonly<Record<string, boolean>>;
}

/** All that is missing at once. Unless `rebuild` is "rewind" already, it only warns. */
export async function rewindSourceChecks(
  { sources, user, readers }: Rewinding,
  options: PostgresOptions,
): Promise<EngineCheck[]> {
  if (options.rebuild?.kind === "clone") return [];
  const say = options.rebuild ? failing : warning;
  const answers: (boolean | undefined)[] = [];
  const logins = sources.map(async ({ name: member, target }) => {
    const name = `rewinding from ${member}`;
    try {
      const [row] = await new ServerConnection(target).askOnce(READERS_SQL, ASK_MS);
      answers.push((row?.["readers"] as Rewinding["readers"] | null | undefined)?.[user]);
      return well(name, `role ${user} is let into database ${target.database}`);
    } catch (error) {
      const { isRefusal, text } = remedyFor(error, { ...target, member }, options);
      return (isRefusal ? say : warning)(name, error instanceof Error ? error.message : String(error), text);
    }
  });
  const checks = await Promise.all(logins);
  const name = "rights for a rewind";
  const known = answers.length > 0 ? answers : [readers[user]];
  if (known.includes(true)) return [...checks, well(name, `role ${user} may read the primary's files`)];
  if (!known.includes(false)) return checks;
  const grant = `GRANT EXECUTE ON FUNCTION ${FUNCTIONS.join(", ")} TO "${user.replaceAll('"', '""')}";`;
  const found = `role ${user} may not read the primary's files`;
  return [...checks, say(name, found, `on the primary, in ${options.database}: ${grant}`)];
}
