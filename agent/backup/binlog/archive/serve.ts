/**
 * The main loop of the archive process, which handles the requests of `process.ts`. The first line of input names the
 * archive, and the end of input ends the process.
 */
import { setPriority } from "node:os";
import { createInterface } from "node:readline";
import type { RunAs } from "../../../os/account.ts";
import { Archiver } from "./archiver.ts";
import type { BinlogFormat } from "./format.ts";
import type { ArchiveLocation, ArchiveReply, ArchiveRequest } from "./process.ts";
import { ArchiveRecovery } from "./recovery.ts";

const PROGRESS_EVERY_MS = 1_000;
/** This gives the process a lower priority than the server, and a higher one than a backup. */
const NICENESS = 5;

export async function serve(formats: Record<ArchiveLocation["engine"], BinlogFormat>): Promise<void> {
  // The process kills itself, because a normal exit would wait for threads that hang on the storage.
  const lines = createInterface({ input: process.stdin }).once("close", () => process.kill(process.pid, "SIGKILL"));
  let handle: ((request: ArchiveRequest) => Promise<unknown>) | undefined;
  for await (const line of lines) {
    if (handle) {
      const request = JSON.parse(line) as ArchiveRequest;
      sendReply(
        await handle(request).then(
          (value) => ({ answer: value }),
          (error: Error) => ({ error: error.message }),
        ),
      );
      continue;
    }
    const location = JSON.parse(line) as ArchiveLocation;
    dropPrivileges(location.runAs);
    handle = createHandler(location.backupDirectory, formats[location.engine]);
  }
}

function createHandler(backupDirectory: string, format: BinlogFormat): (request: ArchiveRequest) => Promise<unknown> {
  const recovery = new ArchiveRecovery(backupDirectory, format);
  let archiver: Archiver | undefined;
  let lastHeartbeatMs = 0;
  const onProgress = (): void => {
    if (performance.now() - lastHeartbeatMs < PROGRESS_EVERY_MS) return;
    lastHeartbeatMs = performance.now();
    sendReply({});
  };
  return async (request) => {
    if (request.kind === "plan") return recovery.plan(request.start);
    if (request.kind === "fetch") return recovery.fetch(request.file, request.how);
    if (request.kind === "prune") return recovery.prune(request.kept);
    const { round, host, isCompressed } = request;
    if (archiver?.systemId !== round.systemId) {
      await archiver?.close();
      archiver = new Archiver({ backupDirectory, host, isCompressed, format, systemId: round.systemId, onProgress });
    }
    return archiver.round(round);
  };
}

function sendReply(reply: ArchiveReply): void {
  process.stdout.write(`${JSON.stringify(reply)}\n`);
}

function dropPrivileges(runAs: RunAs | null): void {
  try {
    setPriority(NICENESS);
  } catch {
    // The priority is already lower, and raising it is not permitted.
  }
  if (runAs === null || runAs.uid === process.getuid?.()) return;
  const posix = process as typeof process & { initgroups: (user: string | number, group: number) => void };
  posix.initgroups(runAs.name ?? runAs.uid, runAs.gid);
  posix.setgid?.(runAs.gid);
  posix.setuid?.(runAs.uid);
}
