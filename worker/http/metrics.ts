/** The coordinator's metrics: each with its name, its help, and where its samples come from. docs/reference/metrics.md lists them. */
import type { Measures } from "#shared/core/cluster/views/measures.ts";
import { FAILOVER_STEPS } from "#shared/domain/failover-times.ts";
import { buildForecastSamples } from "#shared/domain/cut-forecast.ts";
import { LOG_UNITS, positionNumber, getLogUnit } from "#shared/domain/position.ts";
import type { DatasourceStatus, Status } from "#shared/protocol/api.ts";
import { type Metric, buildEnumSamples, type MetricSample } from "#shared/protocol/prometheus.ts";
import { agentVersions } from "#shared/protocol/versions.ts";
import type { Tolerance } from "#shared/domain/tolerance.ts";
import type { Backlog } from "../webhooks/outbox.ts";
import type { BackupSummary } from "#shared/domain/backup.ts";

/**
 * The data from which a dataservice's metrics are computed. `measured` is null if its Durable Object did not respond.
 */
export interface MeasuredDataservice {
  dataservice: string;
  measured: { status: Status; measures: Measures; tolerance: Tolerance; webhooks: Backlog } | null;
}

type Measured = NonNullable<MeasuredDataservice["measured"]>;
type Labels = Record<string, string>;
/** Computes a metric's samples, without the `dataservice` label. */
type ReadSamples = (measured: Measured) => readonly MetricSample[];

const UP: Metric<MeasuredDataservice> = {
  name: "interrex_dataservice_up",
  type: "gauge",
  help: "Whether the coordinator of the dataservice answered. Without it all other metrics are missing.",
  readSamples: ({ dataservice, measured }) => [{ labels: { dataservice }, value: measured ? 1 : 0 }],
};

export const METRICS: readonly Metric<MeasuredDataservice>[] = [
  UP,
  gauge("founded", "Whether the dataservice is bootstrapped: until then nothing fails over.", ({ status }) =>
    singleSample(status.founded),
  ),
  gauge(
    "watched",
    "Whether Interrex only watches: `primary` and the members' states are then what is observed.",
    ({ status }) => singleSample(status.watch !== undefined),
  ),
  gauge(
    "watched_writable_members",
    "While watched: how many servers are seen to accept writes.",
    ({ status: { watch } }) => (watch ? singleSample(watch.writable.length) : []),
  ),
  counter(
    "watched_losses_total",
    "While watched: how often the primary was lost or moved, and is back.",
    ({ status: { watch } }) => (watch ? singleSample(watch.losses) : []),
  ),
  gauge("policy", "The policy in force.", ({ status }) =>
    buildEnumSamples("policy", ["automatic", "manual", "maintenance"], status.policy, {}),
  ),
  gauge("coordinator_state", "Whether the coordinator is active, or was restored and waits.", ({ status }) =>
    buildEnumSamples("state", ["online", "restoring", "restored"], status.coordinator.state, {}),
  ),
  gauge(
    "standby_up",
    "Whether the standby coordinator has a current copy. Missing without one.",
    ({
      status: {
        coordinator: { standby },
      },
    }) =>
      standby ? [{ labels: { standby: new URL(standby.url).host }, value: Number(standby.state === "online") }] : [],
  ),
  counter("coordinator_starts_total", "How often the dataservice's coordinator has started.", ({ status }) =>
    singleSample(status.coordinator.generation),
  ),
  gauge("epoch", "The newest epoch. Each term as primary has a new one.", ({ status }) => singleSample(status.epoch)),
  gauge("primary", "1 for the primary. 0 for all: nobody can write, or the primary's agent is silent.", ({ status }) =>
    samplePerMember(status, (datasource) => datasource.member === status.primary && mayServeWrites(datasource)),
  ),
  gauge("lease_remaining_seconds", "What is left of the primary's right to write; +Inf in MAINTENANCE.", (view) =>
    singleSample(view.measures.leaseLeftMs / 1_000),
  ),
  gauge("operation_running", "Whether a failover, switch, recovery or change is under way.", ({ status }) =>
    singleSample(status.operation !== null),
  ),
  gauge(
    "problem",
    "1 for every problem that `ls` lists, by its code. docs/reference/problems.md explains each.",
    ({ status }) => buildProblemSamples(status, () => ({})),
  ),
  gauge("problem_info", "The same, with the severity of each problem.", ({ status }) =>
    buildProblemSamples(status, ({ severity = "warning" }) => ({ severity })),
  ),
  gauge("sync_replicas", "How many replicas acknowledge each commit; 0 is asynchronous.", ({ status }) =>
    singleSample(
      status.durability.mode === "sync" && status.durability.doubt?.kind !== "broken" ? status.durability.k : 0,
    ),
  ),
  gauge("sync_observed", "Whether commits are observed to wait for replicas, as promised.", ({ status }) =>
    singleSample(status.durability.k > 0 && status.durability.doubt === undefined),
  ),
  gauge("member_state", "The state of each member.", ({ status }) =>
    status.datasources.flatMap(({ member, state }) =>
      buildEnumSamples("state", ["online", "offline", "failed", "shunned"], state, { member }),
    ),
  ),
  gauge("member_role", "What each member is, or was last.", ({ status }) =>
    status.datasources.flatMap(({ member, role }) =>
      buildEnumSamples("role", ["primary", "replica"], role, { member }),
    ),
  ),
  gauge("member_never_primary", "Whether the member is set never to be the primary.", ({ measures }) =>
    Object.entries(measures.neverPrimary).map(([member, isSet]) => ({ labels: { member }, value: Number(isSet) })),
  ),
  gauge("member_agent_up", "Whether the member's agent is reporting.", ({ status }) =>
    samplePerMember(status, ({ manager }) => manager.state === "online"),
  ),
  gauge("member_server_up", "Whether the member's database server answers its agent.", ({ status }) =>
    samplePerMember(status, ({ dataserver }) => dataserver.state === "online"),
  ),
  gauge("member_replicating", "Whether the replica receives from the primary; the primary counts as 1.", ({ status }) =>
    samplePerMember(status, ({ replicator }) => replicator.state === "online"),
  ),
  gauge("member_sync", "Whether the replica is in the set that can acknowledge commits.", ({ status }) =>
    samplePerMember(
      status,
      ({ member }) => status.durability.mode === "sync" && status.durability.members.includes(member),
    ),
  ),
  // Engines measure their log in different units, and each unit has its own metric names.
  ...LOG_UNITS.flatMap((unit) => [
    gauge(`member_log_position_${unit}`, "The member's position in its WAL or binary log, as a number.", ({ status }) =>
      samplePerMember(status, ({ position }) =>
        position && getLogUnit(position.engine) === unit ? positionNumber(position) : null,
      ),
    ),
    gauge(
      `member_lag_${unit}`,
      "How much of the primary's WAL or binary log the replica has not applied.",
      ({ measures }) =>
        Object.entries(measures.lags).map(([member, lag]) => {
          const hasThisUnit = lag !== null && (lag.unit ?? "bytes") === unit;
          return { labels: { member }, value: hasThisUnit ? lag.bytes : null };
        }),
    ),
  ]),
  gauge("member_lag_seconds", "How old the replica's data is.", ({ status }) =>
    samplePerMember(status, ({ member, latencyMs }) => (member === status.primary ? null : toSeconds(latencyMs))),
  ),
  gauge("member_sessions", "Sessions that connectors have open to the member.", ({ status }) =>
    samplePerMember(status, ({ connections }) => connections.active),
  ),
  gauge("tolerance_seconds", "The longest disturbance that the timing tolerates.", ({ tolerance }) =>
    singleSample(tolerance.toleranceMs / 1_000),
  ),
  gauge(
    "agent_longest_silence_seconds",
    "The host's longest silence in 30 days, restarts and outages aside.",
    ({ tolerance }) =>
      tolerance.hosts.map(({ host, silences }) => ({ labels: { host }, value: (silences[0]?.ms ?? 0) / 1_000 })),
  ),
  gauge("agent_last_poll_timestamp_seconds", "When the host's agent last reported.", ({ measures }) =>
    Object.entries(measures.heardWallMs).map(([host, wallMs]) => ({ labels: { host }, value: wallMs / 1_000 })),
  ),
  gauge("agent_info", "1, with the version that the host's agent ran when it last reported.", ({ status }) =>
    [...agentVersions(status)].map(([host, version]) => ({ labels: { host, version }, value: 1 })),
  ),
  gauge(
    "connector_state",
    "Whether the host's connector serves, lets new connections wait, or is silent.",
    ({ status }) =>
      status.routers.flatMap(({ host, state }) =>
        buildEnumSamples("state", ["online", "on-hold", "offline"], state, { host }),
      ),
  ),
  gauge("connector_sessions", "Sessions that are open through the host's connector.", ({ status }) =>
    status.routers.map(({ host, active }) => ({ labels: { host }, value: active })),
  ),
  gauge(
    "connector_sessions_would_cut",
    "Open sessions that a switch is known to cut; with `target`, only a switch to that member.",
    ({ status }) =>
      status.routers.flatMap(({ host, keepsSessions = false, wouldCut }) =>
        (wouldCut ? buildForecastSamples({ keepsSessions, wouldCut }) : []).map(({ labels, value }) => ({
          labels: { host, ...labels },
          value,
        })),
      ),
  ),
  counter("connector_accepted_total", "Connections that the host's connector has accepted.", ({ status }) =>
    status.routers.map(({ host, created }) => ({ labels: { host }, value: created })),
  ),
  counter("failovers_total", "Failovers, and attempts in which no member could take over.", ({ measures }) => {
    const { completed, aborted } = measures.failoverTimes;
    return [
      { labels: { outcome: "completed" }, value: completed },
      { labels: { outcome: "aborted" }, value: aborted },
    ];
  }),
  metric("summary", "failover_duration_seconds", "How long the steps of completed failovers took.", ({ measures }) => {
    const { completed, totalMs } = measures.failoverTimes;
    return FAILOVER_STEPS.flatMap((step): MetricSample[] => [
      { suffix: "_sum", labels: { step }, value: totalMs[step] / 1_000 },
      { suffix: "_count", labels: { step }, value: completed },
    ]);
  }),
  gauge("last_failover_duration_seconds", "How long the steps of the last failover took.", ({ measures }) => {
    const { last } = measures.failoverTimes;
    return last ? FAILOVER_STEPS.map((step) => ({ labels: { step }, value: last.stepMs[step] / 1_000 })) : [];
  }),
  gauge("last_failover_timestamp_seconds", "When the last failover was completed.", ({ measures }) =>
    singleSample(toSeconds(measures.failoverTimes.last?.wallMs ?? null)),
  ),
  gauge("site_active", "1 for the site of the present or last primary.", ({ status: { sites = [] } }) =>
    sites.map(({ name, isActive }) => ({ labels: { site: name }, value: Number(isActive) })),
  ),
  gauge(
    "site_members_online",
    "How many members of the site are ONLINE and reporting.",
    ({ status: { sites = [], datasources } }) =>
      sites
        .filter(({ members }) => members.length > 0)
        .map(({ name, members }) => ({
          labels: { site: name },
          value: datasources.filter((each) => members.includes(each.member) && isSeenOnline(each)).length,
        })),
  ),
  gauge("host_site_info", "1, with the site of each member and router that has one.", ({ status: { sites = [] } }) =>
    sites.flatMap(({ name, members, routers }) =>
      members.concat(routers).map((host) => ({ labels: { host, site: name }, value: 1 })),
    ),
  ),
  ...backupGauges([
    ["age_seconds", "Since the last good backup began; +Inf without one.", ({ ageMs }) => (ageMs ?? Infinity) / 1_000],
    [
      "max_age_seconds",
      "The setting max_backup_age; +Inf if it is 0.",
      ({ maxAgeMs }) => (maxAgeMs || Infinity) / 1_000,
    ],
    ["running", "Whether a backup is under way.", ({ runningOn }) => runningOn !== null],
    ["failed", "Whether the last backup has failed.", ({ hasFailed }) => hasFailed],
    [
      "verified_age_seconds",
      "Since a verification last proved a restore; +Inf if none has.",
      ({ verification }) => (verification?.proved?.ageMs ?? Infinity) / 1_000,
    ],
    [
      "verification_failed",
      "Whether a verification has failed since the last that passed.",
      ({ verification }) => verification?.hasFailed === true,
    ],
    [
      "recoverable_from_timestamp_seconds",
      "The beginning of the newest window in which every moment can be recovered.",
      ({ archive }) => toSeconds(archive?.windows.at(-1)?.fromWallMs ?? null),
    ],
    [
      "recoverable_to_timestamp_seconds",
      "The end of that window.",
      ({ archive }) => toSeconds(archive?.windows.at(-1)?.toWallMs ?? null),
    ],
    ["recovery_windows", "How many such windows are known.", ({ archive }) => archive?.windows.length ?? null],
    ["archive_current", "Whether the primary has lately read them.", ({ archive }) => archive?.isCurrent ?? null],
  ]),
  gauge(
    "backup_verification_duration_seconds",
    "How long the last verification that passed took, with its backup.",
    ({ status }) => {
      const proved = status.backups?.verification?.proved;
      return proved ? [{ labels: { backup: proved.label }, value: proved.tookMs / 1_000 }] : [];
    },
  ),
  gauge("webhook_deliveries", "Events that wait for webhooks, and those that were given up.", ({ webhooks }) => [
    { labels: { state: "pending" }, value: webhooks.pending },
    { labels: { state: "dead" }, value: webhooks.dead },
  ]),
  gauge("webhook_oldest_pending_timestamp_seconds", "The time of the oldest pending event.", ({ webhooks }) =>
    singleSample(toSeconds(webhooks.oldestPendingWallMs)),
  ),
];

function gauge(name: string, help: string, read: ReadSamples): Metric<MeasuredDataservice> {
  return metric("gauge", name, help, read);
}

/** The backup gauges have no samples until a host has a backup tool configured. */
function backupGauges(
  rows: [name: string, help: string, read: (backups: BackupSummary) => number | boolean | null][],
): Metric<MeasuredDataservice>[] {
  return rows.map(([name, help, read]) =>
    gauge(`backup_${name}`, help, ({ status }) => (status.backups ? singleSample(read(status.backups)) : [])),
  );
}

function counter(name: string, help: string, read: ReadSamples): Metric<MeasuredDataservice> {
  return metric("counter", name, help, read);
}

function metric(
  type: Metric<MeasuredDataservice>["type"],
  name: string,
  help: string,
  read: ReadSamples,
): Metric<MeasuredDataservice> {
  return {
    name: `interrex_${name}`,
    type,
    help,
    readSamples: ({ dataservice, measured }) =>
      (measured ? read(measured) : []).map(({ suffix, labels, value }) => {
        return { suffix, labels: { dataservice, ...labels }, value };
      }),
  };
}

function singleSample(value: number | boolean | null): MetricSample[] {
  return [{ value: value === null ? null : Number(value) }];
}

function samplePerMember(
  status: Status,
  getValue: (member: DatasourceStatus) => number | boolean | null,
): MetricSample[] {
  return status.datasources.map((datasource) => {
    const value = getValue(datasource);
    return { labels: { member: datasource.member }, value: value === null ? null : Number(value) };
  });
}

/**
 * Whether the member may be accepting writes. That includes a server that does not respond to its agent, because it may
 * still be serving its clients.
 */
function mayServeWrites({ manager, dataserver, writable }: DatasourceStatus): boolean {
  return manager.state === "online" && (writable || dataserver.state === "unknown");
}

function isSeenOnline({ state, manager }: DatasourceStatus): boolean {
  return state === "online" && manager.state === "online";
}

/**
 * Returns one sample for each pair of code and member, because a member can have several problems with the same code.
 */
function buildProblemSamples(
  { problems }: Status,
  extraLabels: (problem: (typeof problems)[number]) => Labels,
): MetricSample[] {
  const labels = new Map<string, Labels>();
  for (const problem of problems.toReversed()) {
    const { code, member } = problem;
    labels.set(`${code} ${member}`, { code, member: member ?? "", ...extraLabels(problem) });
  }
  return [...labels.values()].map((each) => ({ labels: each, value: 1 }));
}

function toSeconds(ms: number | null): number | null {
  return ms === null ? null : ms / 1_000;
}
