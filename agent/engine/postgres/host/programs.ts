/** Runs PostgreSQL's programs and the operator's commands in the server's environment. */
import { join } from "node:path";
import { commandAs, type RunAs } from "../../../os/account.ts";
import { findPackagedCluster, readEnvironment } from "../files/packaging.ts";
import { type ProgramResult, run, type RunProgramOptions, runQuick } from "../../../os/programs.ts";
import type { Deadline } from "../../../os/deadline.ts";
import { operatorArguments } from "../files/operator-arguments.ts";
import type { PostgresOptions } from "../options.ts";

/** The server that a program runs for. */
export interface ProgramOwner {
  dataDirectory: string;
  runAs: RunAs | null;
}

/** Builds the command that runs a program under the server's account. The variables in `forcedEnv` override all others. */
export function buildServerCommand(
  { dataDirectory, runAs }: ProgramOwner,
  path: string,
  args: readonly string[],
  forcedEnv: Record<string, string> = {},
): ReturnType<typeof commandAs> {
  const defaultEnv = {
    // `pg_ctl` sets this too, so commands in the configuration may rely on it.
    PGDATA: dataDirectory,
    // This makes the postmaster's children reset their own OOM score.
    PG_OOM_ADJUST_FILE: "/proc/self/oom_score_adj",
  };
  return commandAs(runAs, { path, args, defaultEnv, fileEnv: readPackageVariables(dataDirectory), forcedEnv });
}

/** Returns the variables from the cluster's `environment` file, if its package has one. */
function readPackageVariables(dataDirectory: string): Record<string, string> {
  const file = findPackagedCluster(dataDirectory)?.environmentFile ?? null;
  const variables = file === null ? {} : readEnvironment(file);
  return Object.fromEntries(Object.entries(variables).filter(([name]) => /^[A-Za-z_]\w*$/.test(name)));
}

export interface Program extends Omit<RunProgramOptions, "command"> {
  path: string;
  args: readonly string[];
  /** The server that the program runs for. The program runs under that server's account. */
  owner: ProgramOwner;
  /** Variables to add to the server's own environment. */
  environment?: Record<string, string>;
}

/** Never rejects. */
export function runProgram({ path, args, owner, environment, ...runOptions }: Program): Promise<ProgramResult> {
  // Messages must be in English, because the agent searches for some of them.
  return run({ ...runOptions, command: () => buildServerCommand(owner, path, args, { LC_ALL: "C", ...environment }) });
}

/** Returns the value of a setting according to `postgres -C`, or null if the configuration cannot be read. */
export async function readConfiguredValue(
  options: PostgresOptions,
  name: string,
  deadline: Deadline,
): Promise<string | null> {
  const { binDirectory, dataDirectory } = options;
  const args = ["-D", dataDirectory, ...operatorArguments(options), "-C", name];
  const command = buildServerCommand(options, join(binDirectory, "postgres"), args);
  const { ok, stdout } = await runQuick(command, { cwd: dataDirectory, timeoutMs: deadline.remainingMs });
  return ok ? stdout.replace(/\n$/, "") : null;
}
