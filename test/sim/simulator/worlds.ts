/** The worlds that can be chosen by name: the seed's own, and some in which one kind of fault is frequent. */
import { MEDIUM_SETTINGS } from "#shared/domain/timing.ts";
import { CHANGING_CONFIG, CHANGING_CONFIG_AMONG_FAULTS } from "./changing-config.ts";
import { CHANGING_DURABILITY } from "./changing-durability.ts";
import { CHANGING_SETTINGS } from "./changing-settings.ts";
import { COPIED_COORDINATORS } from "./copied-coordinators.ts";
import { COUNTEREXAMPLE_WORLDS } from "./counterexamples.ts";
import { STANDBY_WORLDS } from "./standby.ts";
import { COPIED_MACHINES } from "./copied-machines.ts";
import { DEFECTS } from "./defects.ts";
import { LIVING_SERVERS } from "./living-servers.ts";
import { FAIR_WEATHER } from "./network.ts";
import { ALONE_WORLDS } from "./alone.ts";
import { PAIR_WORLDS } from "./pair.ts";
import { REPLACED_HOSTS } from "./replaced-hosts.ts";
import type { Scenario } from "./scenario.ts";
import { UNATTENDED } from "./unattended.ts";
import { SHUT_OUT } from "./shut-out.ts";
import { SITES } from "./sites.ts";
import { TAKEOVER } from "./takeover.ts";
import { COMMANDS, COMMANDS_IN_SITES } from "./operator.ts";
import { CONTINUED } from "./continuing.ts";
import { TOLERANCE_WORLDS } from "./tolerance.ts";
import { READ_WORLDS } from "./reads.ts";
import { WATCHED } from "./other-manager.ts";
import { UPGRADING, UPGRADING_AMONG_FAULTS } from "./upgrading.ts";

/** The world that the seed itself determines. */
export const OWN_WORLD = "as-the-seed-says";

const QUIET: Partial<Scenario> = {
  weather: FAIR_WEATHER,
  chaosFromMs: 3_000,
  chaosUntilMs: 45_000,
  taskFailureP: 0,
  crashAtEffectP: 0,
  coordinatorCrashP: 0,
  reignStays: null,
};

const BINLOG_FAULTS: Scenario["faults"] = [
  "replay-held",
  "server-crash",
  "machine-reboot",
  "server-partition",
  "operator-switch",
  "operator-recover",
];

/** Switches that leave the old primary running, while agents, servers and the coordinator fail halfway. */
const DEMOTIONS: Partial<Scenario> = {
  ...QUIET,
  faults: [
    ...Array.from({ length: 30 }, () => "operator-switch" as const),
    "operator-restart",
    "agent-crash",
    "agent-pause",
    "agent-partition",
    "coordinator-crash",
    "server-hang",
    ...BINLOG_FAULTS,
  ],
  chaosUntilMs: 7_000,
  faultEveryMs: 400,
  taskFailureP: 0.03,
  crashAtEffectP: 0.003,
  streamsTakeMs: 300,
  hasQuickSwitches: true,
};

/** How each world differs from what the seed determines. */
export const WORLDS: Readonly<Record<string, Partial<Scenario>>> = {
  [OWN_WORLD]: {},
  // Operators change the policy often, and agents hear of it late. Replicas do not ask the old primary's server: that
  // question is a second safeguard, and here the leases must be safe alone.
  policies: {
    ...QUIET,
    faults: ["operator-policy", "operator-policy", "agent-partition", "agent-partition"],
    faultEveryMs: 2_500,
    answersUpstream: false,
  },
  // A slow primary, fast witnesses and a fast coordinator use up the margin.
  "at-the-edge": {
    ...QUIET,
    durability: "async",
    faults: ["last-word"],
    faultEveryMs: 6_000,
    answersUpstream: false,
    hasGuardian: false,
    hasLateReplies: true,
    clocks: "opposed",
  },
  synchronous: { durability: "sync", syncPolicy: { k: 1, onLoss: "block" } },
  // Members come and go while their servers, agents and networks fail.
  "hosts-come-and-go": {
    ...QUIET,
    faults: [
      "operator-hosts",
      "operator-hosts",
      "operator-hosts",
      "server-crash",
      "agent-partition",
      "server-partition",
      "machine-reboot",
      "coordinator-crash",
      "operator-switch",
      "operator-recover",
    ],
    faultEveryMs: 2_000,
  },
  "replaced-hosts": REPLACED_HOSTS,
  // Members are rebuilt and restarted, while servers, agents, networks and the coordinator fail.
  "provisions-and-restarts": {
    ...QUIET,
    faults: [
      "operator-provision",
      "operator-provision",
      "operator-restart",
      "operator-restart",
      "operator-cancel",
      "operator-switch",
      "server-crash",
      "server-partition",
      "agent-crash",
      "agent-partition",
      "machine-reboot",
      "coordinator-crash",
    ],
    faultEveryMs: 2_000,
  },
  // The primary's cluster goes through `pg_upgrade`, and the others are copied from it.
  "major-upgrades": {
    ...QUIET,
    durability: "async",
    isUntimely: false,
    faults: ["operator-upgrade", "agent-crash", "agent-partition", "server-partition", "coordinator-crash"],
    faultEveryMs: 5_000,
  },
  "upgrade-command": { ...QUIET, ...UPGRADING },
  "upgrade-command-among-faults": { ...QUIET, ...UPGRADING_AMONG_FAULTS },
  "synchronous-two": {
    ...QUIET,
    durability: "sync",
    syncPolicy: { k: 2, onLoss: "degrade" },
    faults: ["server-partition", "server-crash", "agent-partition", "machine-reboot", "operator-recover"],
    faultEveryMs: 1_500,
  },
  "synchronous-by-force": {
    ...QUIET,
    durability: "sync",
    faults: [
      "operator-force",
      "operator-force",
      "server-crash",
      "agent-partition",
      "server-partition",
      "operator-recover",
    ],
    faultEveryMs: 1_500,
  },
  "upstream-not-asked": { answersUpstream: false, hasGuardian: false, hasLateReplies: true },
  "lost-agents": {
    ...QUIET,
    faults: ["agent-partition", "agent-pause", "coordinator-crash", "coordinator-eviction", "last-word", "wall-step"],
    faultEveryMs: 3_000,
    answersUpstream: false,
    hasGuardian: false,
    hasLateReplies: true,
  },
  crashes: {
    ...QUIET,
    faults: ["server-crash", "machine-reboot", "agent-crash", "server-partition", "operator-recover"],
    faultEveryMs: 2_000,
    taskFailureP: 0.15,
    crashAtEffectP: 0.01,
    hasLateReplies: true,
  },
  // The durability changes while other faults happen.
  ...CHANGING_DURABILITY,
  // The timing of leases and polls changes while other faults happen.
  ...CHANGING_SETTINGS,
  // Servers have problems but stay alive.
  ...LIVING_SERVERS,
  // Machines are copied, with or without memory, and the copies run beside the originals.
  copies: COPIED_MACHINES,
  // The coordinator is copied, and members are split between the copies.
  ...COPIED_COORDINATORS,
  ...STANDBY_WORLDS,
  // Data directories are replaced by older copies, and the lost log is needed elsewhere.
  "older-copies": {
    ...QUIET,
    durability: "sync",
    faults: ["data-restored", "data-restored", "server-crash", "machine-reboot"],
    faultEveryMs: 3_000,
  },
  // The servers are MariaDB's, and administrators write on replicas.
  mariadb: {
    ...QUIET,
    engine: "mariadb",
    durability: "async",
    faults: ["written-on-replica", ...BINLOG_FAULTS],
    faultEveryMs: 2_000,
  },
  // A host that loses its power drops what it had received and not applied, unless it acknowledges commits.
  "mariadb-synchronous": {
    ...QUIET,
    engine: "mariadb",
    durability: "sync",
    syncPolicy: { k: 1, onLoss: "block" },
    faults: BINLOG_FAULTS,
    faultEveryMs: 2_000,
  },
  mysql: {
    ...QUIET,
    engine: "mysql",
    durability: "async",
    faults: ["written-on-replica", ...BINLOG_FAULTS],
    faultEveryMs: 2_000,
  },
  // The seed says for how many replicas commits wait, and what happens without them.
  "mysql-synchronous": {
    ...QUIET,
    engine: "mysql",
    durability: "sync",
    faults: ["agent-partition", ...BINLOG_FAULTS],
    faultEveryMs: 2_000,
  },
  "stopped-replicators": {
    ...QUIET,
    faults: ["operator-replicator", "operator-replicator", "agent-partition", "coordinator-crash", ...BINLOG_FAULTS],
    faultEveryMs: 1_500,
  },
  switches: {
    ...QUIET,
    faults: ["operator-switch", "operator-switch", "operator-recover", "server-partition", "server-crash"],
    faultEveryMs: 2_000,
    taskFailureP: 0.1,
  },
  demotions: { ...DEMOTIONS, engine: "mariadb", syncPolicy: { k: 1, onLoss: "block" } },
  "demotions-mysql": { ...DEMOTIONS, engine: "mysql" },
  "long-transactions": {
    ...QUIET,
    settings: { ...MEDIUM_SETTINGS, transactionWaitMs: 2_000 },
    faults: [
      "operator-switch",
      "operator-switch",
      "operator-switch",
      "operator-cancel",
      "operator-recover",
      "coordinator-crash",
      "agent-crash",
      "server-crash",
    ],
    faultEveryMs: 2_000,
    taskFailureP: 0.1,
    hasLongTransactions: true,
  },
  // Hosts reboot in good order, and packages restart their servers.
  "stopped-services": {
    ...QUIET,
    faults: [
      "service-stopped",
      "service-stopped",
      "service-stopped",
      "server-crash",
      "agent-partition",
      "operator-switch",
      "operator-recover",
      "coordinator-crash",
    ],
    faultEveryMs: 3_000,
  },
  unattended: { ...QUIET, ...UNATTENDED },
  "unattended-synchronous": { ...QUIET, ...UNATTENDED, durability: "sync", syncPolicy: { k: 1, onLoss: "block" } },
  "unattended-mariadb": { ...QUIET, ...UNATTENDED, engine: "mariadb", syncPolicy: { k: 1, onLoss: "block" } },
  // A standby takes over amid failovers and rebuilds, often with an outdated copy.
  "unattended-standby": {
    ...QUIET,
    ...UNATTENDED,
    hasStandby: true,
    chaosFromMs: 6_000,
    durability: "sync",
    syncPolicy: { k: 1, onLoss: "block" },
    faults: [
      "deciding-coordinator-lost",
      "coordinators-partition",
      "machine-reboot",
      "server-crash",
      "cut-from-members",
    ],
  },
  sites: { ...QUIET, ...SITES },
  "shut-out": { ...QUIET, ...SHUT_OUT },
  defects: { ...QUIET, ...DEFECTS },
  config: { ...QUIET, ...CHANGING_CONFIG },
  "config-among-faults": { ...QUIET, ...CHANGING_CONFIG_AMONG_FAULTS },
  takeover: { ...QUIET, ...TAKEOVER },
  commands: { ...QUIET, ...COMMANDS },
  watched: { ...QUIET, ...WATCHED },
  "commands-mysql": { ...QUIET, ...COMMANDS, engine: "mysql" },
  "commands-in-sites": { ...QUIET, ...COMMANDS_IN_SITES },
  // A gap in the archive lasts through failovers, switches and restarts of the coordinator.
  archive: {
    ...QUIET,
    hasArchive: true,
    chaosUntilMs: 120_000,
    faults: [
      "server-crash",
      "agent-crash",
      "agent-partition",
      "coordinator-crash",
      "operator-switch",
      "operator-recover",
    ],
    faultEveryMs: 12_000,
  },
  ...PAIR_WORLDS,
  ...ALONE_WORLDS,
  ...TOLERANCE_WORLDS,
  ...READ_WORLDS,
  ...COUNTEREXAMPLE_WORLDS,
  continued: { ...QUIET, ...CONTINUED },
  // Long promises are given, used and returned. They must be safe alone.
  "long-promises": {
    ...QUIET,
    durability: "async",
    chaosUntilMs: 80_000,
    faults: ["cut-after-outage", "cut-after-outage", "cut-after-outage", "machine-reboot", "agent-crash", "wall-step"],
    faultEveryMs: 12_000,
    isUntimely: false,
    answersUpstream: false,
  },
  force: {
    ...QUIET,
    faults: ["operator-force", "operator-datasource", "operator-fail", "operator-recover", "server-crash"],
    faultEveryMs: 1_500,
  },
};
