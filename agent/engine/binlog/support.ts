/**
 * Checks whether a MariaDB or MySQL server has the features that the agent uses. Both setup and `rex agent --check` use
 * this. Spec: FOUND-7
 */
import { failing, type Verdict, well } from "../requirements.ts";
import { isTried, lacking, untried } from "../versions.ts";
import { codeOf, isServerRefusal, quoted, type Ask } from "./connection/connection.ts";
import { seriesOf } from "./server/option-files.ts";
import { type BinlogEngine, settingsOf } from "./settings.ts";

/** The global variables of a server, as `SHOW` spells them. */
export type Variables = Readonly<Record<string, string>>;

export interface Needs {
  engine: BinlogEngine;
  /** Returns a failure if the product and version number alone rule the server out, and otherwise null. */
  refusal: (version: string) => Verdict | null;
  /**
   * Returns why the server's replication is not based on a binary log that the agent can control and read, or null if
   * it is.
   */
  otherReplication: (variables: Variables) => string | null;
  /** The required variables, in addition to those that the agent watches or passes at a start. */
  variables: readonly string[];
  statements: (version: string) => readonly string[];
}

const VARIABLES = [
  "read_only",
  "server_id",
  "log_bin_index",
  "log_bin_basename",
  "relay_log_index",
  "relay_log_basename",
];
const STATEMENTS = [
  "SHOW REPLICA STATUS",
  "START REPLICA SQL_THREAD",
  "STOP REPLICA IO_THREAD",
  "RESET REPLICA ALL",
  "FLUSH TABLES WITH READ LOCK",
  "FLUSH LOCAL RELAY LOGS",
];
const SYNTAX_ERROR = 1_064;

/** `version` is the value of `@@version`. `build` is `@@version_comment`, or the output of `--version`. */
export function judgeVersion({ engine, refusal }: Needs, version: string, build = ""): Verdict {
  const refused = refusal(version);
  if (refused) return refused;
  // Percona Server has MySQL's version numbers, but its own code for the binary log.
  if (/percona/i.test(build)) return untried(engine, `Percona Server ${version}`);
  return isTried(engine, seriesOf(version)) ? well(version) : untried(engine, version);
}

export function judgeVariables(needs: Needs, variables: Variables): Verdict {
  const version = variables["version"] ?? "";
  const verdict = judgeVersion(needs, version, variables["version_comment"]);
  if (verdict.level === "fail") return verdict;
  const other = needs.otherReplication(variables);
  if (other !== null) return failing(other);
  const watched = settingsOf(needs.engine).filter(({ guarantees, isGiven }) => guarantees ?? isGiven);
  const missing = [...VARIABLES, ...needs.variables, ...watched.map(({ name }) => name)]
    .filter((name) => !(name in variables))
    .map((name) => `the variable ${name}`);
  return missing.length === 0 ? verdict : lacking(needs.engine, version, missing);
}

/**
 * `variables` is null if they could not be read. For an untested version, this also checks that the server knows the
 * required statements.
 */
export async function judgeServer(
  needs: Needs,
  { ask, version, variables }: { ask: Ask; version: string; variables: Variables | null },
): Promise<Verdict> {
  const verdict = variables ? judgeVariables(needs, variables) : judgeVersion(needs, version);
  const missing = verdict.level === "warning" ? await lackingStatements(needs, ask, version) : [];
  return missing.length === 0 ? verdict : lacking(needs.engine, version, missing);
}

/**
 * Lists the required statements that the server does not know. `PREPARE` parses a statement without running it. A known
 * statement that cannot be prepared fails with another error than a syntax error.
 */
export async function lackingStatements(needs: Needs, ask: Ask, version: string): Promise<string[]> {
  const missing: string[] = [];
  for (const statement of [...STATEMENTS, ...needs.statements(version)]) {
    try {
      await ask(`PREPARE interrex_known FROM ${quoted(statement)}`);
      await ask("DEALLOCATE PREPARE interrex_known");
    } catch (error) {
      if (!isServerRefusal(error)) throw error;
      if (codeOf(error) === SYNTAX_ERROR) missing.push(`the statement ${statement}`);
    }
  }
  return missing;
}
