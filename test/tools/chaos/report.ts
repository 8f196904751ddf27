/** The figures and the verdict of a history. */
import { alarmsOf } from "./alarms.ts";
import { lostWrites, outagesOf, silencesOf, violationsOf, type Violation } from "./check.ts";
import { lengthErrors } from "./check-incidents.ts";
import { staleReads } from "./check-reads.ts";
import { clockOf, entriesOf, type Entry } from "./history.ts";
import { trendsOf } from "./resources.ts";

export type Report = ReturnType<typeof reportOf>;

export function reportOf(history: readonly Entry[]) {
  const [start] = entriesOf(history, "start");
  if (!start) throw new Error("the history has no start");
  const [faults, samples] = [entriesOf(history, "fault"), entriesOf(history, "sample")];
  const outages = outagesOf(history).map(({ fromMs, toMs, lastFault }) => ({ ms: toMs - fromMs, lastFault }));
  const longestOf = (some: typeof outages) => Math.max(0, ...some.map(({ ms }) => ms));
  const resources = trendsOf(samples);
  const growth = resources
    .filter(({ verdict }) => verdict === "grows")
    .map(({ host, resource, quarters }): Violation => ({
      check: "growth",
      detail: `${resource} on ${host}: ${quarters.join(", ")}`,
    }));
  return {
    engine: start.engine,
    seed: start.seed,
    durationMs: history.findLast((entry) => "atMs" in entry)?.atMs ?? 0,
    faultsInjected: faults.length,
    faults: [...new Set(faults.map(({ fault }) => fault))].toSorted().map((fault) => ({
      fault,
      count: faults.filter((each) => each.fault === fault).length,
      longestOutageMs: longestOf(outages.filter(({ lastFault }) => lastFault?.fault === fault)),
    })),
    disturbances: entriesOf(history, "disturbance").length,
    commandsFailed: entriesOf(history, "refused").length,
    writesAcknowledged: entriesOf(history, "write").length,
    writesLost: entriesOf(history, "rows").length === 0 ? null : lostWrites(history).length,
    writesCancelled: entriesOf(history, "impatience").filter(({ act }) => act === "cancel").length,
    writesRetried: entriesOf(history, "impatience").filter(({ act }) => act === "retry").length,
    readsChecked: entriesOf(history, "reads").reduce((sum, { count }) => sum + count, 0),
    staleReads: staleReads(history).length,
    tablesCompared: Object.keys(entriesOf(history, "rows")[0]?.checksums ?? {}).length,
    requestsOnNewConnections: entriesOf(history, "request").length,
    requestsFailed: entriesOf(history, "request").filter(({ error }) => error !== null).length,
    coordinatorRequests: entriesOf(history, "requests").reduce((sum, { count }) => sum + count, 0),
    headlines: entriesOf(history, "headline").length,
    forecasts: entriesOf(history, "forecast").length,
    logins: entriesOf(history, "login").length,
    recoveries: entriesOf(history, "recovery").length,
    withoutWritesMs: outages.reduce((sum, { ms }) => sum + ms, 0),
    boundMs: start.boundMs,
    longestOutageMs: longestOf(outages.filter(({ lastFault }) => !lastFault?.graceMs)),
    longestBeyondL1Ms: longestOf(outages.filter(({ lastFault }) => lastFault?.graceMs)),
    siteFailoversMs: faults
      .filter(({ fault }) => fault === "failover-site")
      .flatMap(({ atMs }) => {
        const first = entriesOf(history, "write").find((write) => write.via === "connector" && write.atMs > atMs);
        return first ? first.atMs - atMs : [];
      }),
    incidents: entriesOf(history, "incidents")[0]?.incidents.length ?? 0,
    incidentErrorMs: Math.max(
      0,
      ...Object.values(lengthErrors(history)).flatMap((errors) => errors.map(({ ms }) => ms)),
    ),
    alarmsRaised: alarmsOf(history).length,
    longestSilenceMs: Math.max(0, ...silencesOf(history).map(({ fromMs, toMs }) => toMs - fromMs)),
    personNeeded: entriesOf(history, "person").length,
    resources,
    fullestDiskKb: Math.max(0, ...samples.map(({ diskKb }) => diskKb)),
    violations: [...violationsOf(history), ...growth],
  };
}

export function textOf(report: Report): string {
  const seconds = (ms: number) => `${(ms / 1_000).toFixed(1)} s`;
  const row = (name: string, ...values: (string | number)[]) =>
    name.padEnd(34) + values.map((value) => String(value).padStart(11)).join("");
  return [
    `${report.engine}, seed ${report.seed}, ${clockOf(report.durationMs)} min`,
    "",
    row("faults injected", report.faultsInjected, "outage"),
    ...report.faults.map(({ fault, count, longestOutageMs }) => row(`  ${fault}`, count, seconds(longestOutageMs))),
    row("of these, passing disturbances", report.disturbances),
    row("operators' commands that failed", report.commandsFailed),
    row("writes acknowledged", report.writesAcknowledged),
    row("writes lost", report.writesLost ?? "unknown"),
    row("cancels and retries", report.writesCancelled, report.writesRetried),
    row("reads checked", report.readsChecked),
    row("stale reads", report.staleReads),
    row("tables and views compared", report.tablesCompared),
    row("logins with their settings checked", report.logins),
    row("requests on new connections", report.requestsOnNewConnections),
    row("  of these, failed", report.requestsFailed),
    row("agents' requests at the relay", report.coordinatorRequests),
    row("headlines and forecasts seen", report.headlines, report.forecasts),
    row("recoveries to a time", report.recoveries),
    row("minutes without writes", (report.withoutWritesMs / 60_000).toFixed(1)),
    row(`longest outage (bound: ${seconds(report.boundMs)})`, seconds(report.longestOutageMs)),
    row("  where L1 does not apply", seconds(report.longestBeyondL1Ms)),
    ...(report.siteFailoversMs.length > 0
      ? [row("from `failover to site` to a write", ...report.siteFailoversMs.map(seconds))]
      : []),
    row("incidents reported", report.incidents),
    row("  largest error of a length", seconds(report.incidentErrorMs)),
    row("alarms raised", report.alarmsRaised),
    row("longest outage without an alarm", seconds(report.longestSilenceMs)),
    row("times a person was needed", report.personNeeded),
    row("most used of a host's disk, MB", Math.round(report.fullestDiskKb / 1_024)),
    "",
    row("median of quarter", 1, 2, 3, 4, "lived", "verdict"),
    ...report.resources.map(({ host, resource, quarters, longestLifeMs, verdict }) =>
      row(`  ${host} ${resource}`, ...quarters.map(Math.round), clockOf(longestLifeMs), verdict),
    ),
    "",
    ...report.violations.map(({ check, detail }) => `FAILED ${check}: ${detail}`),
    ...(report.violations.length === 0 ? ["Passed."] : []),
  ].join("\n");
}
