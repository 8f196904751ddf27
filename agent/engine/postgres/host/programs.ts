/** Runs PostgreSQL's programs and the operator's commands in the server's environment. */
import { join } from "node:path";
import { commandAs, type RunAs } from "../../../os/account.ts";
import { packagedCluster, readEnvironment } from "../files/packaging.ts";
import { type ProgramEnd, run, type Run, askProgram } from "../../../os/programs.ts";
import type { Deadline } from "../../../os/deadline.ts";
import { operatorArguments } from "../files/operator-arguments.ts";
import type { PostgresOptions } from "../options.ts";

/** The server that a program runs for. */
export interface Owner {
  dataDirectory: string;
  runAs: RunAs | null;
}

/** Builds the command that runs a program under the server's account. The variables in `own` override all others. */
export function commandOf(
  { dataDirectory, runAs }: Owner,
  path: string,
  args: readonly string[],
  own: Record<string, string> = {},
): ReturnType<typeof commandAs> {
  const usual = {
    // `pg_ctl` sets this too, so commands in the configuration may rely on it.
    PGDATA: dataDirectory,
    // This makes the postmaster's children reset their own OOM score.
    PG_OOM_ADJUST_FILE: "/proc/self/oom_score_adj",
  };
  return commandAs(runAs, { path, args, usual, given: givenVariables(dataDirectory), own });
}

/** Returns the variables from the cluster's `environment` file, if its package has one. */
function givenVariables(dataDirectory: string): Record<string, string> {
  const file = packagedCluster(dataDirectory)?.environmentFile ?? null;
  const variables = file === null ? {} : readEnvironment(file);
  return Object.fromEntries(Object.entries(variables).filter(([name]) => /^[A-Za-z_]\w*$/.test(name)));
}

export interface Program extends Omit<Run, "command"> {
  path: string;
  args: readonly string[];
  /** The server that the program runs for. The program runs under that server's account. */
  owner: Owner;
  /** Variables to add to the server's own environment. */
  environment?: Record<string, string>;
}

/** Never rejects. */
export function runProgram({ path, args, owner, environment, ...how }: Program): Promise<ProgramEnd> {
  // Messages must be in English, because the agent searches for some of them.
  return run({ ...how, command: () => commandOf(owner, path, args, { LC_ALL: "C", ...environment }) });
}

/** Returns the value of a setting according to `postgres -C`, or null if the configuration cannot be read. */
export async function configured(options: PostgresOptions, name: string, deadline: Deadline): Promise<string | null> {
  const { binDirectory, dataDirectory } = options;
  const words = ["-D", dataDirectory, ...operatorArguments(options), "-C", name];
  const command = commandOf(options, join(binDirectory, "postgres"), words);
  const { ok, stdout } = await askProgram(command, { cwd: dataDirectory, timeoutMs: deadline.remainingMs });
  return ok ? stdout.replace(/\n$/, "") : null;
}
