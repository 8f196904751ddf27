/**
 * The agent's own metrics, which stay available while the coordinator is unreachable. docs/operate/monitoring.md lists
 * them.
 */
import { computeLogLag, writingLeftMs } from "#shared/core/member/health-checks.ts";
import { buildForecastSamples } from "#shared/domain/cut-forecast.ts";
import { CUT_REASONS } from "#shared/domain/kept-sessions.ts";
import { isInRecovery, type SessionMoves } from "#shared/domain/messages.ts";
import { LOG_UNITS, positionNumber, getLogUnit } from "#shared/domain/position.ts";
import { type Metric, buildEnumSamples, type MetricSample } from "#shared/protocol/prometheus.ts";
import type { ConnectorIdentity } from "../connector/certificate/identity.ts";
import { liveHeapBytes } from "../../process/memory.ts";
import type { HostView } from "./checks.ts";
import type { PollOutcome } from "../coordinator/failures.ts";
import type { ProcessFigures } from "../processes.ts";

export interface MeasuredHost extends HostView {
  /** The number of polls by outcome since the agent started. */
  polls: Record<PollOutcome["kind"], number>;
  /** With `keep_sessions`: the sessions moved and cut in all switches since the agent started. */
  moves?: Pick<SessionMoves, "moved" | "cut"> | null | undefined;
  /** The certificate of a connector that terminates TLS. */
  identity?: ConnectorIdentity | undefined;
  processes?: ProcessFigures[] | undefined;
}

export const METRICS: readonly Metric<MeasuredHost>[] = [
  agentMetric("gauge", "phase", "The phase of the member: only `open` may write.", ({ state }) =>
    buildEnumSamples("phase", ["observing", "closed", "opening", "open", "fencing"], state.phase.kind, {}),
  ),
  agentMetric(
    "gauge",
    "lease_remaining_seconds",
    "How long this server may still write; +Inf in MAINTENANCE.",
    (view) => [{ value: writingLeftMs(view.state, view.clocks) / 1_000 }],
  ),
  agentMetric("gauge", "server_up", "Whether the server answers its agent.", ({ state, hasServer }) =>
    hasServer ? [{ value: Number(state.live.view.report.state === "running") }] : [],
  ),
  // Engines measure their logs in different units, and the unit is part of the metric's name.
  ...LOG_UNITS.flatMap((unit) => [
    agentMetric(
      "gauge",
      `log_position_${unit}`,
      "The server's position in its WAL or binary log, as a number.",
      ({ state }) => {
        const { engine, position } = state.live.view;
        return getLogUnit(engine) === unit ? [{ value: position && positionNumber(position) }] : [];
      },
    ),
    agentMetric(
      "gauge",
      `lag_${unit}`,
      "How much of the primary's WAL or binary log this replica has not applied.",
      (view) => {
        const { engine, report } = view.state.live.view;
        const isApplicable = getLogUnit(engine) === unit && isInRecovery(report);
        return isApplicable ? [{ value: computeLogLag(view.state, view.coordinator.datasource) }] : [];
      },
    ),
  ]),
  agentMetric("gauge", "lag_seconds", "How old this replica's data is, as its server reports it.", ({ state }) => {
    const { report, latencyMs } = state.live.view;
    return isInRecovery(report) && latencyMs !== null ? [{ value: latencyMs / 1_000 }] : [];
  }),
  agentMetric(
    "gauge",
    "last_answer_timestamp_seconds",
    "When the coordinator answered last.",
    ({ coordinator, clocks }) => {
      const { answeredMsAgo } = coordinator;
      return [{ value: answeredMsAgo === null ? null : (clocks.wallMs - answeredMsAgo) / 1_000 }];
    },
  ),
  agentMetric(
    "counter",
    "polls_total",
    "Polls: answered, refused with a problem, or without any answer.",
    ({ polls }) => Object.entries(polls).map(([outcome, value]) => ({ labels: { outcome }, value })),
  ),
  agentMetric("gauge", "connector_sessions", "Sessions that are open through this host's connector.", ({ connector }) =>
    connector ? [{ value: connector.active }] : [],
  ),
  agentMetric(
    "gauge",
    "connector_sessions_would_cut",
    "Open sessions that a switch is known to cut; with `target`, only a switch to that member.",
    ({ connector }) => (connector?.forecast ? buildForecastSamples(connector.forecast) : []),
  ),
  agentMetric("counter", "connector_accepted_total", "Connections that the connector has accepted.", ({ connector }) =>
    connector ? [{ value: connector.created }] : [],
  ),
  agentMetric(
    "counter",
    "connector_sessions_moved_total",
    "Sessions that `keep_sessions` has moved in a switch or failover.",
    ({ moves }) => (moves ? [{ value: moves.moved }] : []),
  ),
  agentMetric("counter", "connector_sessions_cut_total", "Sessions that `keep_sessions` could not move.", ({ moves }) =>
    Object.keys(moves ? CUT_REASONS : {}).map((reason) => ({
      labels: { reason },
      value: moves?.cut.find((each) => each.reason === reason)?.count ?? 0,
    })),
  ),
  agentMetric(
    "gauge",
    "connector_certificate_end_timestamp_seconds",
    "When the certificate ends that the connector shows to clients.",
    ({ identity }) =>
      identity
        ? [{ labels: { source: identity.source }, value: Date.parse(identity.certificate.validTo) / 1_000 }]
        : [],
  ),
  agentMetric(
    "gauge",
    "event_loop_delay_seconds",
    "The longest delay of each `process` in the last minute, sampled four times a second.",
    byProcess(({ loopDelayMs }) => loopDelayMs / 1_000),
  ),
  agentMetric(
    "counter",
    "faults_total",
    "Internal errors that have ended a session or a background task.",
    byProcess(({ faults }) => faults),
  ),
  agentMetric(
    "counter",
    "restarts_total",
    "Unexpected exits of the connector and the backup process.",
    byProcess(({ name, restarts }) => (name === "agent" ? null : restarts)),
  ),
  agentMetric(
    "gauge",
    "resident_memory_bytes",
    "Memory that each `process` uses, with the pages of Node that all share.",
    byProcess(({ residentBytes }) => residentBytes),
  ),
  agentMetric(
    "gauge",
    "live_heap_bytes",
    "What the agent's objects took after the last collection of all garbage.",
    () => {
      const value = liveHeapBytes();
      return value === null ? [] : [{ value }];
    },
  ),
  {
    name: "process_start_time_seconds",
    type: "gauge",
    help: "When the agent's process began.",
    readSamples: ({ clocks }) => [{ value: clocks.wallMs / 1_000 - process.uptime() }],
  },
  {
    name: "process_cpu_seconds_total",
    type: "counter",
    help: "Processor time that the agent has used.",
    readSamples: () => {
      const { user, system } = process.cpuUsage();
      return [{ value: (user + system) / 1_000_000 }];
    },
  },
  {
    name: "process_resident_memory_bytes",
    type: "gauge",
    help: "Memory that the agent uses.",
    readSamples: () => [{ value: process.memoryUsage.rss() }],
  },
];

function byProcess(read: (figures: ProcessFigures) => number | null): (view: MeasuredHost) => MetricSample[] {
  return ({ processes = [] }) => processes.map((each) => ({ labels: { process: each.name }, value: read(each) }));
}

/** Defines an `interrex_agent_` metric with the `dataservice` and `host` labels. */
function agentMetric(
  type: Metric<MeasuredHost>["type"],
  name: string,
  help: string,
  read: (view: MeasuredHost) => readonly MetricSample[],
): Metric<MeasuredHost> {
  return {
    name: `interrex_agent_${name}`,
    type,
    help,
    readSamples: (view) => {
      const { dataservice, host } = view.state.durable;
      return read(view).map(({ labels, value }) => ({ labels: { dataservice, host, ...labels }, value }));
    },
  };
}
