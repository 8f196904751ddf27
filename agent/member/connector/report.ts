/**
 * Merges the reports of a host's connector processes into one, because the coordinator knows only one connector per
 * host. Spec: PROC-3
 */
import * as z from "zod";
import type { ConnectorReport, SessionMoves } from "#shared/domain/messages.ts";
import type { ConnectorStatus } from "../../connector/process/messages.ts";
import { MAX_FORECAST_ENTRIES } from "#shared/domain/wire/limits.ts";
import { zConnectorReport } from "#shared/domain/wire/connector.ts";

export const zConnectorStatus = z.object({
  build: z.string(),
  seq: z.int(),
  isDraining: z.boolean(),
  ports: z.object({ port: z.int(), readOnlyPort: z.int().nullable() }).nullable(),
  listenError: z.string().nullable(),
  report: z.object(zConnectorReport.shape),
  moveTotals: zConnectorReport.shape.sessions.unwrap().pick({ moved: true, cut: true }).nullable(),
});

export interface ProcessView {
  /** Null until the process has sent its first status. */
  status: ConnectorStatus | null;
  isSilent: boolean;
  /** The `seq` of the last routes message to this process that let writers connect. */
  openedSeq: number;
}

/** Counters that must not decrease when a process exits. */
export interface ConnectorTotals {
  report: Pick<ConnectorReport, "created" | "active" | "targets">;
  moveTotals: ConnectorStatus["moveTotals"];
}

export const NO_TOTALS: ConnectorTotals = { report: { created: 0, active: 0, targets: [] }, moveTotals: null };

export function sumTotals(all: readonly ConnectorTotals[]): ConnectorTotals {
  const reports = all.map(({ report }) => report);
  const moves = all.flatMap(({ moveTotals }) => moveTotals ?? []);
  const targets = sumGrouped(
    reports.flatMap((each) => each.targets),
    ["created", "active"],
  );
  return {
    report: { created: sum(reports, "created"), active: sum(reports, "active"), targets },
    moveTotals: moves.length > 0 ? sumMoves(moves) : null,
  };
}

/**
 * Returns a correction to the host's totals. `sign` 1 adds the counters of a process that has exited. -1 subtracts
 * those of a process taken over from an earlier agent, except that its open sessions still count as created.
 */
export function computeCorrection({ report, moveTotals: moves }: ConnectorTotals, sign: 1 | -1): ConnectorTotals {
  const change = ({ created, active }: { created: number; active: number }): number =>
    sign === 1 ? created : active - created;
  return {
    report: {
      created: change(report),
      active: 0,
      targets: report.targets.map((each) => ({ ...each, created: change(each), active: 0 })),
    },
    moveTotals: moves && {
      moved: sign * moves.moved,
      cut: moves.cut.map((each) => ({ ...each, count: sign * each.count })),
    },
  };
}

/**
 * Builds the host's single connector report. `processes` are ordered oldest first. `exited` has the totals of the
 * processes that are gone.
 */
export function hostReport(processes: readonly ProcessView[], exited: ConnectorTotals): ConnectorReport {
  const statuses = processes.flatMap(({ status }) => status ?? []);
  // While the ports are being handed over, the old process reports for the new one.
  const isHandingOver = processes.some(({ status, isSilent }) => status === null && !isSilent);
  const serving =
    processes.findLast(({ status }) => status?.isDraining === false) ??
    (isHandingOver ? processes.findLast(({ status }) => status !== null) : undefined);
  const own = serving?.status?.report;
  const offline = { pid: own?.pid ?? 0, state: "offline" } as const;
  const counts = sumTotals([exited, ...statuses]).report;
  const reports = statuses.map(({ report }) => report);
  const isServing = !serving?.isSilent && (own?.state !== "offline" || serving?.status?.ports !== null);
  const report = { ...offline, ...counts, ...(own && isServing && servingPart(own, processes, reports)) };
  // An invalid report is replaced by an empty one. Otherwise the coordinator would reject the whole poll, and the lease
  // would not be renewed.
  return zConnectorReport.safeParse(report).success ? report : { ...offline, ...NO_TOTALS.report };
}

function servingPart(
  own: ConnectorReport,
  processes: readonly ProcessView[],
  reports: ConnectorReport[],
): Pick<ConnectorReport, "state" | "sessions" | "forecast" | "round"> {
  const mayAdmitWriters = ({ status, isSilent, openedSeq }: ProcessView): boolean =>
    status === null ||
    isSilent ||
    status.report.state === "online" ||
    (status.report.state === "on-hold" && status.seq < openedSeq);
  const sessions = sumSessions(reports);
  const wouldCut = sumGrouped(
    reports.flatMap(({ forecast }) => forecast?.wouldCut ?? []),
    ["count"],
  );
  const failovers = reports.flatMap(({ forecast }) => forecast?.failover ?? []);
  const cuts = failovers.flatMap(({ cut }) => cut);
  const failover = failovers.length > 0 && {
    failover: { kept: sum(failovers, "kept"), cut: sumGrouped(cuts, ["count"]) },
  };
  const rounds = reports.flatMap(({ round }) => round ?? []);
  const round = {
    number: Math.min(...rounds.map(({ number }) => number)),
    stalledMs: Math.max(...rounds.map(({ stalledMs }) => stalledMs)),
  };
  return {
    state: own.state !== "online" && processes.some(mayAdmitWriters) ? "online" : own.state,
    ...(sessions && { sessions }),
    ...(rounds.length > 0 && { round }),
    ...(own.forecast && {
      forecast: { ...own.forecast, wouldCut: wouldCut.slice(0, MAX_FORECAST_ENTRIES), ...failover },
    }),
  };
}

function sumSessions(reports: ConnectorReport[]): SessionMoves | null {
  const all = reports.flatMap(({ sessions }) => sessions ?? []);
  if (all.length === 0) return null;
  const epoch = Math.max(...all.map((each) => each.epoch));
  const latest = all.filter((each) => each.epoch === epoch);
  const keeping = reports.filter(({ forecast }) => forecast?.keepsSessions);
  const [preparedFor, ...others] = new Set(keeping.map(({ sessions }) => sessions?.preparedFor));
  return {
    epoch,
    ...(preparedFor !== undefined && others.length === 0 && { preparedFor }),
    leaving: sum(latest, "leaving"),
    parked: sum(latest, "parked"),
    ...sumMoves(latest),
  };
}

function sumMoves(all: Pick<SessionMoves, "moved" | "cut">[]): Pick<SessionMoves, "moved" | "cut"> {
  const cuts = all.flatMap(({ cut }) => cut);
  return { moved: sum(all, "moved"), cut: sumGrouped(cuts, ["count"]) };
}

function sum<K extends string>(rows: Record<K, number>[], key: K): number {
  return rows.reduce((total, row) => total + row[key], 0);
}

/** Groups the rows by their string fields, and sums `keys` within each group. */
function sumGrouped<K extends string, Row extends Record<K, number>>(rows: Row[], keys: K[]): Row[] {
  const joined = new Map<string, Row>();
  for (const row of rows) {
    const name = Object.values(row)
      .filter((value) => typeof value === "string")
      .join();
    const sums = keys.map((key) => [key, row[key] + (joined.get(name)?.[key] ?? 0)]);
    joined.set(name, { ...row, ...Object.fromEntries(sums) });
  }
  return [...joined.values()];
}
