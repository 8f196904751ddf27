/** Compares the status page's headline and the alerts with what the clients have seen. */
import { clockOf, entriesOf, type Entry, UNKNOWN_SERVER } from "./history.ts";
import { listEpisodeFaults, listPauses, listRetransmissionWaits } from "./spans.ts";

/** Beyond the interval of the polls: for the poll's timeout, and for the agent's probe. */
const NOTICE_MS = 3_000;
/** The answer may be this much later than the question, and a client may need as long to try again. */
const ANSWER_MS = 1_500;
const MIN_PAUSE_MS = 1_000;
/** An alert may be delivered this long after its cause has ended. */
const DELIVERY_MS = 120_000;
/** These critical alerts say that nobody can write. Others only say that it is not known. */
const OF_OUTAGES = new Set([
  "primary-not-writable",
  "commits-wait",
  "commit-stalled",
  "no-candidate",
  "members-awaited",
]);
/** No fault of a run copies a machine. */
const TWO_AGENTS = /two agents/i;

export function wrongHeadlines(history: readonly Entry[]): string[] {
  const pair = entriesOf(history, "start")[0]?.pair;
  if (!pair) return [];
  const lagMs = pair.pollMs + NOTICE_MS;
  const endMs = entriesOf(history, "end")[0]?.atMs ?? entriesOf(history, "write").at(-1)?.atMs ?? 0;
  const headlines = entriesOf(history, "headline").filter(({ atMs }) => atMs + ANSWER_MS < endMs);
  const pauses = listPauses(history, MIN_PAUSE_MS);
  const waits = listRetransmissionWaits(history);
  const comparable = headlines.filter(({ atMs }) => !waits.some(({ fromMs, toMs }) => fromMs < atMs && atMs < toMs));
  const green = pauses.flatMap(({ fromMs, toMs }) => {
    // With lost packets, clients wait for their own retransmissions.
    if (listEpisodeFaults(history, toMs).some(({ fault }) => fault === "loss")) return [];
    const last = comparable.findLast(
      ({ atMs, tone }) => tone === "good" && fromMs + lagMs < atMs && atMs + ANSWER_MS < toMs,
    );
    if (!last) return [];
    return `at ${clockOf(last.atMs)} the page said "${last.headline}", and nobody had written for ${(last.atMs - fromMs) / 1_000} s`;
  });
  const outages = [...pauses, ...listHandovers(history)];
  const red = headlines
    .filter(({ headline }) => headline.startsWith("Nobody can write"))
    .filter(({ atMs }) => !outages.some(({ fromMs, toMs }) => fromMs < atMs + ANSWER_MS && atMs - lagMs < toMs))
    .map(({ atMs, headline }) => `at ${clockOf(atMs)} the page said "${headline}", and clients wrote`);
  return [...green, ...red.slice(0, 1)];
}

/** A failover or restart can be too quick to count as a pause. It shows in the server that acknowledges the next write. */
function listHandovers(history: readonly Entry[]): { fromMs: number; toMs: number }[] {
  const writes = entriesOf(history, "write")
    .filter(({ server }) => server !== UNKNOWN_SERVER)
    .toSorted((a, b) => a.atMs - b.atMs);
  return writes.flatMap(({ server, life, atMs }, index) => {
    const before = writes[index - 1];
    return before && (before.server !== server || before.life !== life) ? { fromMs: before.atMs, toMs: atMs } : [];
  });
}

export function falseAlarms(history: readonly Entry[]): string[] {
  const pauses = listPauses(history, MIN_PAUSE_MS);
  const raised = entriesOf(history, "alarm").filter(({ to }) => to === "raised");
  const wrong = raised.flatMap(({ code, severity, detail, atMs }) => {
    const said = `at ${clockOf(atMs)} ${code} said "${detail}"`;
    if (TWO_AGENTS.test(detail)) return `${said}, and there was one`;
    const hasPaused = pauses.some(({ fromMs, toMs }) => fromMs < atMs && atMs - DELIVERY_MS < toMs);
    const isStillPaused = !entriesOf(history, "write").some((write) => write.atMs > atMs);
    return severity === "critical" && OF_OUTAGES.has(code) && !hasPaused && !isStillPaused
      ? `${said}, and clients wrote`
      : [];
  });
  const shown = entriesOf(history, "headline").flatMap(({ atMs, problems }) =>
    problems
      .filter((detail) => TWO_AGENTS.test(detail))
      .map((detail) => `at ${clockOf(atMs)} the page said "${detail}", and there was one`),
  );
  return [...new Set(wrong), ...shown.slice(0, 1)];
}
