/** Judges what members and recovered servers hold. */
import { clockOf, entriesOf, type Entry, type Span, type Write } from "./history.ts";

/** The clients' times are whole milliseconds. */
const ROUNDING_MS = 2;
const MAX_NAMED = 5;

const timeOf = (wallMs: number): string => new Date(wallMs).toISOString();
const spanText = ({ fromWallMs, toWallMs }: Span): string => `${timeOf(fromWallMs)} to ${timeOf(toWallMs)}`;

export function unequalMembers(history: readonly Entry[]): string[] {
  const online = new Set(entriesOf(history, "end")[0]?.online);
  const copies = entriesOf(history, "rows").filter(({ server }) => online.has(server));
  const tables = new Set(copies.flatMap(({ checksums }) => Object.keys(checksums)));
  return [...tables]
    .filter((table) => new Set(copies.map(({ checksums }) => checksums[table])).size > 1)
    .slice(0, MAX_NAMED)
    .map((table) => {
      const each = copies.map(({ server, checksums }) => `${server} has ${checksums[table] ?? "none"}`);
      return `${table} differs: ${each.join("; ")}`;
    });
}

/** A write that was under way at that time may be in a recovery, and so may one that was never acknowledged, if it has survived. */
export function wrongRecoveries(history: readonly Entry[]): string[] {
  const writes = entriesOf(history, "write");
  const copies = entriesOf(history, "rows");
  const survivors = new Set(copies.flatMap(({ ids }) => ids));
  const sentWallMs = ({ wallMs, atMs, sentMs }: Write): number => wallMs - (atMs - sentMs);
  return entriesOf(history, "recovery").flatMap((recovery) => {
    if (!("ids" in recovery)) return [];
    const { toWallMs, ids } = recovery;
    const held = new Set(ids);
    const idsOf = (isWrong: (write: Write) => boolean) => writes.filter(isWrong).map(({ id }) => id);
    const faults: [string, number[]][] = [
      ["lacks rows from before", idsOf(({ id, wallMs }) => !held.has(id) && wallMs + ROUNDING_MS < toWallMs)],
      ["has rows from later", idsOf((write) => held.has(write.id) && sentWallMs(write) - ROUNDING_MS > toWallMs)],
      ["has rows that no member has", copies.length === 0 ? [] : ids.filter((id) => !survivors.has(id))],
    ];
    return faults
      .filter(([, wrong]) => wrong.length > 0)
      .map(([what, wrong]) => `the recovery to ${timeOf(toWallMs)} ${what}: ${wrong.length}, first row ${wrong[0]}`);
  });
}

/** No fault of a run destroys the last copy of any part of the log. */
export function unrecoverable(history: readonly Entry[]): string[] {
  const refusals = entriesOf(history, "recovery").flatMap((recovery) =>
    "why" in recovery
      ? `the recovery to ${timeOf(recovery.toWallMs)} on ${recovery.host} has failed: ${recovery.why}`
      : [],
  );
  const gaps = entriesOf(history, "windows")
    .filter(
      ({ shown, wanted }) =>
        !shown.some(({ fromWallMs, toWallMs }) => fromWallMs <= wanted.fromWallMs && wanted.toWallMs <= toWallMs),
    )
    .map(
      ({ atMs, shown, wanted }) =>
        `at ${clockOf(atMs)} no window had all of ${spanText(wanted)}: ${shown.map(spanText).join(", ") || "none was shown"}`,
    );
  return [...refusals, ...gaps];
}

export function failedCommands(history: readonly Entry[]): string[] {
  return entriesOf(history, "refused")
    .filter(({ mustWork }) => mustWork)
    .map(({ atMs, why }) => `at ${clockOf(atMs)}, ${why}`);
}
