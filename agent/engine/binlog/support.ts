/** Whether a MariaDB or MySQL has what the agent uses. Setup and `rex agent --check` both ask here. Spec: FOUND-7 */
import { failing, type Verdict, well } from "../requirements.ts";
import { isTried, lacking, untried } from "../versions.ts";
import { codeOf, isServerRefusal, quoted, type Ask } from "./connection/connection.ts";
import { seriesOf } from "./server/option-files.ts";
import { type BinlogEngine, settingsOf } from "./settings.ts";

/** The global variables of a server, as `SHOW` spells them. */
export type Variables = Readonly<Record<string, string>>;

export interface Needs {
  engine: BinlogEngine;
  /** What its name and number alone rule out; null if nothing. */
  refusal: (version: string) => Verdict | null;
  /** Why such a server does not replicate by a binary log that the agent can steer and read; null if it does. */
  otherReplication: (variables: Variables) => string | null;
  /** Beside those that the agent watches or gives at a start. */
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

/** `version`: as `@@version` has it. `build`: `@@version_comment`, or what `--version` prints. */
export function judgeVersion({ engine, refusal }: Needs, version: string, build = ""): Verdict {
  const refused = refusal(version);
  if (refused) return refused;
  // It has MySQL's numbers, and code of its own in the binary log.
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

/** `variables` is null if the server has not told them. An untried server is also asked for its statements. */
export async function judgeServer(
  needs: Needs,
  { ask, version, variables }: { ask: Ask; version: string; variables: Variables | null },
): Promise<Verdict> {
  const verdict = variables ? judgeVariables(needs, variables) : judgeVersion(needs, version);
  const missing = verdict.level === "warning" ? await lackingStatements(needs, ask, version) : [];
  return missing.length === 0 ? verdict : lacking(needs.engine, version, missing);
}

/** `PREPARE` parses a statement and does not run it. One that may not be prepared has another error. */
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
