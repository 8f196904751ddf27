/**
 * Checks whether a MariaDB or MySQL server has the features that the agent uses. Both setup and `rex agent --check` use
 * this. Spec: FOUND-7
 */
import { failing, type CheckFinding, passing } from "../requirements.ts";
import { isTestedVersion, missingFeatures, untestedVersion } from "../versions.ts";
import { getErrorCode, isServerError, quoteString, type QueryFn } from "./connection/connection.ts";
import { parseReleaseSeries } from "./server/option-files.ts";
import { type BinlogEngine, listRequiredSettings } from "./settings.ts";

/** The global variables of a server, as `SHOW` spells them. */
export type GlobalVariables = Readonly<Record<string, string>>;

export interface EngineRequirements {
  engine: BinlogEngine;
  /** Returns a failure if the product and version number alone rule the server out, and otherwise null. */
  refusal: (version: string) => CheckFinding | null;
  /**
   * Returns why the server's replication is not based on a binary log that the agent can control and read, or null if
   * it is.
   */
  otherReplication: (variables: GlobalVariables) => string | null;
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
export function evaluateVersion({ engine, refusal }: EngineRequirements, version: string, build = ""): CheckFinding {
  const refused = refusal(version);
  if (refused) return refused;
  // Percona Server has MySQL's version numbers, but its own code for the binary log.
  if (/percona/i.test(build)) return untestedVersion(engine, `Percona Server ${version}`);
  return isTestedVersion(engine, parseReleaseSeries(version)) ? passing(version) : untestedVersion(engine, version);
}

export function evaluateVariables(requirements: EngineRequirements, variables: GlobalVariables): CheckFinding {
  const version = variables["version"] ?? "";
  const verdict = evaluateVersion(requirements, version, variables["version_comment"]);
  if (verdict.level === "fail") return verdict;
  const other = requirements.otherReplication(variables);
  if (other !== null) return failing(other);
  const watched = listRequiredSettings(requirements.engine).filter(({ guarantees, isGiven }) => guarantees ?? isGiven);
  const missing = [...VARIABLES, ...requirements.variables, ...watched.map(({ name }) => name)]
    .filter((name) => !(name in variables))
    .map((name) => `the variable ${name}`);
  return missing.length === 0 ? verdict : missingFeatures(requirements.engine, version, missing);
}

/**
 * `variables` is null if they could not be read. For an untested version, this also checks that the server knows the
 * required statements.
 */
export async function evaluateServer(
  requirements: EngineRequirements,
  { query, version, variables }: { query: QueryFn; version: string; variables: GlobalVariables | null },
): Promise<CheckFinding> {
  const verdict = variables ? evaluateVariables(requirements, variables) : evaluateVersion(requirements, version);
  const missing = verdict.level === "warning" ? await findMissingStatements(requirements, query, version) : [];
  return missing.length === 0 ? verdict : missingFeatures(requirements.engine, version, missing);
}

/**
 * Lists the required statements that the server does not know. `PREPARE` parses a statement without running it. A known
 * statement that cannot be prepared fails with another error than a syntax error.
 */
export async function findMissingStatements(
  requirements: EngineRequirements,
  query: QueryFn,
  version: string,
): Promise<string[]> {
  const missing: string[] = [];
  for (const statement of [...STATEMENTS, ...requirements.statements(version)]) {
    try {
      await query(`PREPARE interrex_known FROM ${quoteString(statement)}`);
      await query("DEALLOCATE PREPARE interrex_known");
    } catch (error) {
      if (!isServerError(error)) throw error;
      if (getErrorCode(error) === SYNTAX_ERROR) missing.push(`the statement ${statement}`);
    }
  }
  return missing;
}
