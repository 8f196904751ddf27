/** Compares `rex incidents` with what the clients have seen. */
import { clockOf, entriesOf, type Entry, type Reported, type Span, UNKNOWN_SERVER, type Write } from "./history.ts";
import { listAbsences, listPauses, listRetransmissionWaits } from "./spans.ts";

export { UNKNOWN_SERVER };

const TOLERANCE_MS = 2_000;
/** With these, clients wait for what no coordinator sees: their own host, or their own retransmissions. */
const OF_CLIENTS = new Set(["power-off-others", "loss"]);

interface LengthError {
  ms: number;
  detail: string;
}

const lengthOf = ({ fromWallMs, toWallMs }: Span): number => toWallMs - fromWallMs;
const spanOf = ({ fromWallMs, durationMs }: Reported): Span => ({ fromWallMs, toWallMs: fromWallMs + durationMs });
const overlapMs = (a: Span, b: Span): number =>
  Math.max(0, Math.min(a.toWallMs, b.toWallMs) - Math.max(a.fromWallMs, b.fromWallMs));
const sum = (numbers: number[]): number => numbers.reduce((all, each) => all + each, 0);

export function wrongReports(history: readonly Entry[], lost: readonly Write[]): string[] {
  return [
    ...describeErrors(lengthErrors(history).tooShort),
    ...wrongClaims(history, lost),
    ...flatteringReports(history),
  ];
}

/** The pair's coordinator is sometimes away. What it has not observed must neither shorten an incident nor count as available. */
function flatteringReports(history: readonly Entry[]): string[] {
  const [[start], [report], [write]] = [
    entriesOf(history, "start"),
    entriesOf(history, "incidents"),
    entriesOf(history, "write"),
  ];
  if (!start?.pair || !report || !write) return [];
  const { incidents, unobserved, availability } = report;
  const toSpan = ({ fromMs, toMs }: { fromMs: number; toMs: number }): Span => ({
    fromWallMs: fromMs - write.atMs + write.wallMs,
    toWallMs: Math.min(toMs, report.atMs) - write.atMs + write.wallMs,
  });
  const understated = listPauses(history, TOLERANCE_MS).flatMap((pause) => {
    const span = toSpan(pause);
    const own = incidents.filter((incident) => overlapMs(span, spanOf(incident)) > 0);
    const saidMs = sum(own.map(({ durationMs }) => durationMs));
    const isHiddenByAbsence = unobserved.some((gap) => overlapMs(span, gap) > 0);
    if (!own[0] || !isHiddenByAbsence || lengthOf(span) - saidMs <= TOLERANCE_MS) return [];
    return `incident ${own[0].id} says ${own[0].isAtMost ? "up to " : ""}${saidMs} ms, and clients waited ${lengthOf(span)} ms`;
  });
  const outages = incidents.map(spanOf);
  const { pollMs } = start.pair;
  const unlisted = listAbsences(history).flatMap((absence) => {
    const ms = uncoveredMs(toSpan(absence), [...outages, ...unobserved]);
    return ms > 2 * pollMs
      ? `${ms} ms of the coordinator's absence from ${clockOf(absence.fromMs)} count as observed`
      : [];
  });
  if (!availability) return [...understated, ...unlisted];
  const upMs = uncoveredMs(availability, [...outages, ...unobserved]) + TOLERANCE_MS;
  const percent = (100 * upMs) / (upMs + lengthOf(availability) - uncoveredMs(availability, outages) - TOLERANCE_MS);
  const inflated = `the availability is given as ${availability.percent}%, and was ${percent.toFixed(1)}% of the observed time`;
  return [...understated, ...unlisted, ...(availability.percent > percent ? [inflated] : [])];
}

/** Checks only what the reports say, and not whether they list every pause. */
export function wrongClaims(history: readonly Entry[], lost: readonly Write[]): string[] {
  const [report] = entriesOf(history, "incidents");
  if (!report) return [];
  const online = entriesOf(history, "end")[0]?.online ?? [];
  return [
    ...describeErrors(lengthErrors(history).tooLong),
    ...untoldLoss(report.incidents, lost),
    ...uncorrected(report.incidents, online),
  ];
}

function describeErrors(errors: readonly LengthError[]): string[] {
  return errors.filter(({ ms }) => ms > TOLERANCE_MS).map(({ detail }) => detail);
}

/** By how much each outage is reported too short, and each incident too long. In an outage no client writes, by any way. */
export function lengthErrors(history: readonly Entry[]): { tooShort: LengthError[]; tooLong: LengthError[] } {
  const {
    incidents = [],
    unobserved = [],
    resolutionMs = 0,
    atMs: askedMs = 0,
  } = entriesOf(history, "incidents")[0] ?? {};
  const writes = entriesOf(history, "write")
    .filter(({ atMs }) => atMs < askedMs)
    .toSorted((a, b) => a.wallMs - b.wallMs);
  const pauses = writes.map(({ wallMs, atMs }, index) => ({
    atMs,
    fromWallMs: wallMs,
    toWallMs: writes[index + 1]?.wallMs ?? wallMs,
  }));
  const unseen = entriesOf(history, "fault")
    .filter(({ fault }) => OF_CLIENTS.has(fault))
    .map(({ fault, atMs }) => ({
      fromMs: atMs,
      toMs: entriesOf(history, "repair").find((end) => end.fault === fault && end.atMs >= atMs)?.atMs ?? atMs,
    }));
  const tooShort = pauses
    // The report itself says which pauses it can miss.
    .filter((pause) => lengthOf(pause) > Math.max(TOLERANCE_MS, resolutionMs))
    .filter((pause) => !unseen.some(({ fromMs, toMs }) => pause.atMs < toMs && fromMs < pause.atMs + lengthOf(pause)))
    .map((pause) => {
      const shiftMs = pause.fromWallMs - pause.atMs;
      const waits = listRetransmissionWaits(history).map(({ fromMs, toMs }) => ({
        fromWallMs: fromMs + shiftMs,
        toWallMs: toMs + shiftMs,
      }));
      const ms = uncoveredMs(pause, [...incidents.map(spanOf), ...unobserved, ...waits]);
      return {
        ms,
        detail: `of ${lengthOf(pause)} ms without writes from ${clockOf(pause.atMs)}, ${ms} ms are not listed`,
      };
    });
  const tooLong = incidents
    // A pause that is reported for no other reason than itself must have happened, even if its length is a bound.
    .filter(({ isAtMost, cause }) => !isAtMost || cause.code === "disturbed")
    .filter(({ fromWallMs }) => fromWallMs > (writes[0]?.wallMs ?? Infinity))
    .map((incident) => {
      const longest = pauses.map((pause) => overlapMs(pause, spanOf(incident))).toSorted((a, b) => b - a);
      const seenMs = sum(longest.filter((ms, index) => index === 0 || ms > TOLERANCE_MS / 2));
      const { id, durationMs, cause } = incident;
      return {
        ms: durationMs - seenMs,
        detail: `incident ${id} says ${durationMs} ms, and clients waited ${seenMs} ms (${cause.code}; the longest pauses: ${longest.slice(0, 5).join(", ")})`,
      };
    });
  return { tooShort, tooLong };
}

function uncoveredMs(pause: Span, spans: Span[]): number {
  let [ms, reached] = [lengthOf(pause), pause.fromWallMs];
  for (const span of spans.toSorted((a, b) => a.fromWallMs - b.fromWallMs)) {
    ms -= overlapMs({ ...pause, fromWallMs: reached }, span);
    reached = Math.max(reached, span.toWallMs);
  }
  return ms;
}

/** A report that says "nothing was lost" has no window. */
function untoldLoss(incidents: readonly Reported[], lost: readonly Write[]): string[] {
  const untold = lost.filter(
    ({ server, wallMs }) =>
      !incidents.some(
        ({ oldPrimary, loss: { window } }) =>
          [oldPrimary, UNKNOWN_SERVER].includes(server) &&
          window !== null &&
          window.fromWallMs <= wallMs &&
          wallMs <= window.toWallMs,
      ),
  );
  return untold
    .slice(0, 1)
    .map(
      ({ id, atMs }) =>
        `${untold.length} lost rows lie in no stated window; the first is row ${id} at ${clockOf(atMs)}`,
    );
}

/** A doubt must be settled once the old primary is back. */
function uncorrected(incidents: readonly Reported[], online: readonly string[]): string[] {
  return incidents
    .filter(({ oldPrimary, loss }) => online.includes(oldPrimary) && loss.text.includes("is corrected when"))
    .map(({ id, oldPrimary, loss }) => `${oldPrimary} is ONLINE, and incident ${id} still says: ${loss.text}`);
}
