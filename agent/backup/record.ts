/** The newest backup of this host, as it outlives a restart of the agent. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import type { BackupRun } from "#shared/domain/backup.ts";
import { zPoll } from "#shared/protocol/wire.ts";
import { writeDurably } from "../os/files.ts";

const FILE = "backup.json";

/** A damaged file counts as none: with its content the coordinator would refuse every poll. */
export function readRun(stateDirectory: string): BackupRun | undefined {
  try {
    return zPoll.shape.backup.unwrap().shape.run.parse(JSON.parse(readFileSync(join(stateDirectory, FILE), "utf8")));
  } catch {
    return undefined;
  }
}

/** Throws the system's error. */
export function storeRun(stateDirectory: string, run: BackupRun): void {
  writeDurably(join(stateDirectory, FILE), JSON.stringify(run));
}
