/**
 * Gives a replica the tail of a dead primary's binary log: the last transactions, which the replica has not received.
 * The tail overwrites a relay log file that is already applied, and the replica then applies it like any received
 * events. If the fetch is cancelled while MySQL applies the tail, the rest of it is lost. Spec: CHOOSE-10
 */
import { fsyncSync } from "node:fs";
import type { LogPoint } from "#shared/domain/messages.ts";
import { parseLsn, type Position } from "#shared/domain/position.ts";
import { writeAll, openFile } from "#shared/io/write-file.ts";
import type { TailRange } from "../../engine.ts";
import { assertNotCancelled, Refusal } from "../../refusal.ts";
import { listLogFiles } from "../log/files.ts";
import { runQuery, type Control, assertReadOnly } from "../control.ts";
import { createApplyProgressCallback } from "../server/sessions.ts";
import { findRelayIndex, replicaStatus } from "./status.ts";

/** How many bytes are requested at a time. */
const PIECE_BYTES = 4 * 1_024 * 1_024;
/** A longer tail is refused, because fetching it would take too long. */
const MAX_TAIL_BYTES = 256 * 1_024 * 1_024;
/** The offset of the first event, after the four magic bytes of a log file. */
const FIRST_EVENT = 4;

/** Where an event of the relay log begins. */
export interface RelayLogPosition {
  file: string;
  position: number;
}

/** The engine's operations for applying a relay log. */
export interface RelayLogApplier {
  /** Applies all that was received, without the replica's delay. `onProgress` is called meanwhile. */
  applyAtOnce: (control: Control, onProgress: () => Promise<void>) => Promise<void>;
  /** Stops a replica that is receiving nothing, and has applied all complete transactions. */
  stop: (control: Control) => Promise<void>;
  /** Starts applying the relay log at the given position, without the replica's delay. */
  applyFrom: (control: Control, position: RelayLogPosition) => Promise<void>;
  /** Waits until everything up to the sequence number `end` is applied. */
  untilApplied: (control: Control, end: number, onProgress: () => Promise<void>) => Promise<void>;
  /** The statement that rotates the relay log. */
  rotate: string;
}

export interface Tail {
  receiving: RelayLogApplier;
  /** How far the replica's own log reaches. */
  own: Position | null;
  until: LogPoint;
  /** Fetches a piece of the tail. Rejects if it is not available. */
  fetch: (range: TailRange) => Promise<Buffer>;
}

/**
 * Fetches the tail, waits until it is applied, and returns its length in bytes. Time spent applying does not count
 * against the deadline, because a promotion would wait for that as well. Fails with `not-in-recovery`,
 * `another-timeline`, `not-following`, `tail-too-long`, `tail-not-had`, `not-applied`, `not-in-time`. Spec: CHOOSE-10
 */
export async function takeTail(control: Control, { receiving, own, until, fetch }: Tail): Promise<number> {
  await assertReadOnly(control, "the server is a primary");
  if (own?.timeline !== until.timeline) {
    throw new Refusal("another-timeline", `the tail is of timeline ${until.timeline}: follow that one first`);
  }
  if (parseLsn(own.lsn) >= parseLsn(until.lsn)) return 0;
  if (!(await replicaStatus((sql) => runQuery(control, sql))))
    throw new Refusal("not-following", "the replica never had an upstream");
  await runQuery(control, "STOP REPLICA IO_THREAD");
  const tail = await fetchAll(control, { own, until, fetch });
  const onProgress = createApplyProgressCallback(control);
  await receiving.applyAtOnce(control, onProgress);
  // A newer command may tell the replica to follow a primary that does not have the tail.
  assertNotCancelled(control);
  await receiving.stop(control);
  const file = await rotateAndGetPreviousFile(control, receiving);
  replaceContent(file, tail);
  await receiving.applyFrom(control, { file, position: FIRST_EVENT });
  await receiving.untilApplied(control, Number(parseLsn(until.lsn)), onProgress);
  await runQuery(control, "STOP REPLICA SQL_THREAD");
  return tail.length;
}

async function fetchAll(
  control: Control,
  { own, until, fetch }: Pick<Tail, "until" | "fetch"> & { own: Position },
): Promise<Buffer> {
  const pieces: Buffer[] = [];
  for (let offset = 0; offset < MAX_TAIL_BYTES;) {
    const range = { timeline: until.timeline, from: own.lsn, bytes: PIECE_BYTES, offset };
    const piece = await fetch({ ...range, withinMs: control.deadline.remainingMs }).catch((error: unknown) => {
      throw new Refusal("tail-not-had", error instanceof Error ? error.message : String(error));
    });
    pieces.push(piece);
    offset += piece.length;
    if (piece.length < PIECE_BYTES) {
      if (offset === 0) throw new Refusal("tail-not-had", "the dead server's binary log has nothing more");
      return Buffer.concat(pieces);
    }
  }
  throw new Refusal("tail-too-long", `more than ${MAX_TAIL_BYTES} bytes are too many`);
}

/** Rotates the relay log, and returns the previous file. That file is fully applied, so it can be overwritten. */
async function rotateAndGetPreviousFile(control: Control, { rotate }: RelayLogApplier): Promise<string> {
  await runQuery(control, rotate);
  const replica = await replicaStatus((sql) => runQuery(control, sql));
  const index = await findRelayIndex(control, replica);
  const file = index === null ? undefined : (await listLogFiles(index, control.options.dataDirectory)).at(-2);
  if (file === undefined) throw new Refusal("tail-not-had", "the replica has no relay log to take it in");
  return file;
}

/**
 * Overwrites the file in place, because the server's index names it. A partly written file is of no use, which
 * `applyReceived` checks.
 */
function replaceContent(path: string, content: Buffer): void {
  using file = openFile(path, "w");
  writeAll(file.fd, content);
  fsyncSync(file.fd);
}
