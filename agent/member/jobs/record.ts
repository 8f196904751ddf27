/** This host's newest job of a kind, as it outlives a restart of the agent. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import type { JobKind, JobRun } from "#shared/domain/jobs.ts";
import { zJobRun } from "#shared/protocol/wire.ts";
import { writeDurably } from "../../os/files.ts";

/** A damaged file counts as none: with its content the coordinator would refuse every poll. */
export function readRun(stateDirectory: string, kind: JobKind): JobRun | undefined {
  try {
    return zJobRun.parse(JSON.parse(readFileSync(join(stateDirectory, `${kind}.json`), "utf8")));
  } catch {
    return undefined;
  }
}

/** Throws the system's error. */
export function storeRun(stateDirectory: string, kind: JobKind, run: JobRun): void {
  writeDurably(join(stateDirectory, `${kind}.json`), JSON.stringify(run));
}
