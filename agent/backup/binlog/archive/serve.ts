/**
 * The main loop of the archive process, which handles the requests of `process.ts`. The first line of input names the
 * archive, and the end of input ends the process.
 */
import { setPriority } from "node:os";
import { createInterface } from "node:readline";
import type { RunAs } from "../../../os/account.ts";
import { Archiver } from "./archiver.ts";
import type { LogFormat } from "./format.ts";
import type { ArchivePlace, Reply, Request } from "./process.ts";
import { Recovery } from "./recovery.ts";

const PROGRESS_EVERY_MS = 1_000;
/** This gives the process a lower priority than the server, and a higher one than a backup. */
const NICENESS = 5;

export async function serve(formats: Record<ArchivePlace["engine"], LogFormat>): Promise<void> {
  // The process kills itself, because a normal exit would wait for threads that hang on the storage.
  const lines = createInterface({ input: process.stdin }).once("close", () => process.kill(process.pid, "SIGKILL"));
  let answer: ((request: Request) => Promise<unknown>) | undefined;
  for await (const line of lines) {
    if (answer) {
      const request = JSON.parse(line) as Request;
      say(
        await answer(request).then(
          (value) => ({ answer: value }),
          (error: Error) => ({ error: error.message }),
        ),
      );
      continue;
    }
    const place = JSON.parse(line) as ArchivePlace;
    become(place.runAs);
    answer = answering(place.backupDirectory, formats[place.engine]);
  }
}

function answering(backupDirectory: string, format: LogFormat): (request: Request) => Promise<unknown> {
  const recovery = new Recovery(backupDirectory, format);
  let archiver: Archiver | undefined;
  let saidMs = 0;
  const onProgress = (): void => {
    if (performance.now() - saidMs < PROGRESS_EVERY_MS) return;
    saidMs = performance.now();
    say({});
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

function say(reply: Reply): void {
  process.stdout.write(`${JSON.stringify(reply)}\n`);
}

function become(runAs: RunAs | null): void {
  try {
    setPriority(NICENESS);
  } catch {
    // The priority is already lower, and raising it is not permitted.
  }
  if (runAs === null || runAs.uid === process.getuid?.()) return;
  const own = process as typeof process & { initgroups: (user: string | number, group: number) => void };
  own.initgroups(runAs.name ?? runAs.uid, runAs.gid);
  own.setgid?.(runAs.gid);
  own.setuid?.(runAs.uid);
}
