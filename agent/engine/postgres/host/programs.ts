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

/** A program as its owner runs it. `own`: variables that override all others. */
export function commandOf(
  { dataDirectory, runAs }: Owner,
  path: string,
  args: readonly string[],
  own: Record<string, string> = {},
): ReturnType<typeof commandAs> {
  const usual = {
    // Commands in the configuration may use it, because `pg_ctl` sets it, too.
    PGDATA: dataDirectory,
    // With it the postmaster's children reset their own OOM score.
    PG_OOM_ADJUST_FILE: "/proc/self/oom_score_adj",
  };
  return commandAs(runAs, { path, args, usual, given: givenVariables(dataDirectory), own });
}

/** The variables from the package's file for this cluster. */
function givenVariables(dataDirectory: string): Record<string, string> {
  const file = packagedCluster(dataDirectory)?.environmentFile ?? null;
  const variables = file === null ? {} : readEnvironment(file);
  return Object.fromEntries(Object.entries(variables).filter(([name]) => /^[A-Za-z_]\w*$/.test(name)));
}

export interface Program extends Omit<Run, "command"> {
  path: string;
  args: readonly string[];
  /** The server that the program runs for, as that server's account. */
  owner: Owner;
  /** Added to the variables that the server itself has. */
  environment?: Record<string, string>;
}

/** Never rejects. */
export function runProgram({ path, args, owner, environment, ...how }: Program): Promise<ProgramEnd> {
  // In English, because the agent looks for some messages.
  return run({ ...how, command: () => commandOf(owner, path, args, { LC_ALL: "C", ...environment }) });
}

/** The value of a setting by the server's files; null when they cannot be read. */
export async function configured(options: PostgresOptions, name: string, deadline: Deadline): Promise<string | null> {
  const { binDirectory, dataDirectory } = options;
  const words = ["-D", dataDirectory, ...operatorArguments(options), "-C", name];
  const command = commandOf(options, join(binDirectory, "postgres"), words);
  const { ok, stdout } = await askProgram(command, { cwd: dataDirectory, timeoutMs: deadline.remainingMs });
  return ok ? stdout.replace(/\n$/, "") : null;
}
