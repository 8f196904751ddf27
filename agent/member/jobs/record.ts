/** This host's newest job of a kind, as it outlives a restart of the agent. */
import { join } from "node:path";
import type { JobKind, JobRun } from "#shared/domain/jobs.ts";
import { readJsonIfReadable } from "#shared/io/read-file.ts";
import { zJobRun } from "#shared/protocol/wire.ts";
import { writeDurably } from "../../os/files.ts";

/** A damaged file counts as none: with its content the coordinator would refuse every poll. */
export function readRun(stateDirectory: string, kind: JobKind): JobRun | undefined {
  return zJobRun.safeParse(readJsonIfReadable(join(stateDirectory, `${kind}.json`))).data;
}

/** Throws the system's error. */
export function storeRun(stateDirectory: string, kind: JobKind, run: JobRun): void {
  writeDurably(join(stateDirectory, `${kind}.json`), JSON.stringify(run));
}
