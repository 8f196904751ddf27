/**
 * Predicts which open sessions a switch or a failover would cut, from what connectors know without querying those sessions.
 * Spec: KEEP-6
 */
import { CUT_REASONS, findCutRemedy, describeCutReason, formatCutCount, sumCuts } from "./kept-sessions.ts";
import type { HostName, MemberName } from "./names.ts";
import type { WouldCut, FailoverForecast, CutForecast } from "./messages.ts";

/** The reason given for every session of a connector that does not have `keep_sessions`. */
export const NOT_KEPT = "not-kept";

export interface ExplainedCut extends WouldCut {
  /** Why the sessions are cut, as a clause. For an unknown reason this is the reason's code. */
  detail: string;
  /** Empty if no remedy is known. */
  remedy: string;
}

/**
 * Adds the explanation and the remedy to an entry of the forecast. `keepsSessions` says whether the host's newest
 * connector process has `keep_sessions`. Older sessions stay in the process that accepted them, which may have had that
 * setting off.
 */
export function explainCut(cut: WouldCut, keepsSessions: boolean): ExplainedCut {
  if (cut.reason !== NOT_KEPT)
    return { ...cut, detail: describeCutReason(cut.reason) ?? cut.reason, remedy: findCutRemedy(cut.reason) };
  if (keepsSessions) {
    const detail = "they were opened before keep_sessions was turned on, and are still in the old connector";
    return { ...cut, detail, remedy: "Have their applications reconnect once." };
  }
  return {
    ...cut,
    detail: "their connector does not have keep_sessions",
    remedy:
      "Run `rex agent setup --keep-sessions --apply` on the connector's host. Then have its applications reconnect once.",
  };
}

/**
 * Builds the samples of the metric for sessions that a switch would cut. Every reason always gets a sample without a
 * target, so that its graph drops to 0 instead of ending.
 */
export function buildForecastSamples({ keepsSessions, wouldCut }: CutForecast) {
  const absent = (keepsSessions ? Object.keys(CUT_REASONS) : [NOT_KEPT]).filter(
    (reason) => !wouldCut.some((each) => each.reason === reason && each.target === undefined),
  );
  const all: WouldCut[] = [...wouldCut, ...absent.map((reason) => ({ reason, count: 0 }))];
  return all.map(({ reason, target, count }) => ({ labels: { reason, ...(target && { target }) }, value: count }));
}

interface RouterForecast {
  host: HostName;
  keepsSessions?: boolean | undefined;
  wouldCut?: ExplainedCut[] | undefined;
  failover?: FailoverForecast | undefined;
}

/**
 * Describes the forecast with one sentence and remedy for each reason and target. Returns nothing if no connector has
 * `keep_sessions`, because operators then expect a switch to end all sessions. `mayBeTarget` filters out the readers
 * that a particular switch does not affect.
 */
export function describeCutForecast(
  routers: readonly RouterForecast[],
  mayBeTarget: (member: MemberName) => boolean = () => true,
): { detail: string; remedy: string }[] {
  if (!routers.some(({ keepsSessions }) => keepsSessions)) return [];
  const groups = new Map<string, ExplainedCut & { hosts: [HostName, number][] }>();
  for (const { host, wouldCut = [] } of routers) {
    for (const cut of wouldCut) {
      if (cut.target !== undefined && !mayBeTarget(cut.target)) continue;
      const key = `${cut.reason} ${cut.detail} ${cut.target ?? ""}`;
      const { count, hosts } = groups.get(key) ?? { count: 0, hosts: [] };
      groups.set(key, { ...cut, count: count + cut.count, hosts: [...hosts, [host, cut.count]] });
    }
  }
  const isReaders = ({ target }: WouldCut): number => Number(target !== undefined);
  const ordered = [...groups.values()].toSorted((a, b) => isReaders(a) - isReaders(b) || b.count - a.count);
  return ordered.map(({ reason, target, count, hosts, detail, remedy }, index) => {
    const sessions = `${count} ${count === 1 ? "session" : "sessions"}${target === undefined ? "" : " of readers"}`;
    const where = hosts.map(([host, hostCount]) => (hosts.length > 1 ? `${host} (${hostCount})` : host)).join(", ");
    const why = detail === reason ? reason : `${detail} (${reason})`;
    return {
      detail: `A switch${target === undefined ? "" : ` to ${target}`} would cut ${sessions} through ${where}: ${why}.`,
      remedy: ordered.findIndex((each) => each.reason === reason && each.detail === detail) === index ? remedy : "",
    };
  });
}

/** Describes what a failover would do to the writers' sessions. Returns nothing if no connector has counted any. */
export function describeFailoverForecast(status: {
  routers: readonly RouterForecast[];
  durability: { mode: string };
}): { detail: string; remedy: string }[] {
  const counted = status.routers.flatMap(({ host, failover }) =>
    failover && failover.kept + failover.cut.length > 0 ? { host, ...failover } : [],
  );
  if (counted.length === 0) return [];
  const cuts = sumCuts(counted.flatMap(({ cut }) => cut));
  const kept = counted.reduce((sum, each) => sum + each.kept, 0);
  const all = cuts.reduce((sum, { count }) => sum + count, kept);
  const where = counted.map(({ host }) => host).join(", ");
  const sessions = all === 1 ? `session through ${where}, if it is` : `sessions through ${where}, if they are`;
  const sentences = [`A failover that loses nothing would keep ${kept} of ${all} ${sessions} idle.`];
  if (cuts.length > 0) sentences.push(`It would cut ${cuts.map(formatCutCount).join(", ")}.`);
  if (kept > 0 && status.durability.mode === "async")
    sentences.push("With asynchronous durability, losing the primary's host cuts them all.");
  // The other reasons stop a switch too, or need no remedy.
  const remedy = cuts.some(({ reason }) => reason === "no-login") ? findCutRemedy("no-login") : "";
  return [{ detail: sentences.join(" "), remedy }];
}
