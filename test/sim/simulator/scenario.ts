/**
 * What a seed stands for: the size of the dataservice, how bad its world is, and which kinds of faults happen. Each
 * seed leaves out some kinds, because a constant fault hides those that need a quiet moment.
 */
import type { SyncPolicy } from "#shared/core/cluster/state/state.ts";
import type { EngineName } from "#shared/domain/position.ts";
import type { Durability } from "#shared/domain/datasource.ts";
import { DEFAULT_SETTINGS, expiryWaitMs, type Settings } from "#shared/domain/settings.ts";
import { MEDIUM_SETTINGS, TIMINGS } from "#shared/domain/timing.ts";
import { RATE_ERROR } from "./clock.ts";
import { FAIR_WEATHER, type Weather } from "./network.ts";
import { seededRandom, type Random } from "./random.ts";
import type { Script } from "./script.ts";
import { OLDEST_PROTOCOL_VERSION } from "#shared/domain/version.ts";

export const FAULT_KINDS = [
  "agent-partition",
  "last-word",
  "server-partition",
  "server-crash",
  "server-hang",
  "server-restart",
  "disk-stuck",
  "replay-held",
  "log-removed",
  "log-file-ended",
  "agent-crash",
  "agent-pause",
  "agent-refused",
  "agent-slow-start",
  "machine-sleep",
  "machine-reboot",
  "wall-step",
  "coordinator-crash",
  "coordinator-away",
  "coordinator-eviction",
  "coordinator-wall-step",
  "operator-fail",
  "operator-failover",
  "operator-switch",
  "operator-recover",
  "operator-datasource",
  "operator-policy",
  "operator-force",
  "operator-hosts",
  "weather",
] as const;

/** The faults of ordinary worlds. Long absences of the coordinator have worlds of their own. */
const ANY_FAULTS = FAULT_KINDS.filter((kind) => kind !== "coordinator-away");

/** Losses of stored state. They happen only in scenarios about them. */
export const STORAGE_FAULTS = ["coordinator-restore", "coordinator-disk-lost", "state-file-lost"] as const;

/** A person promotes a replica, resets the setting by which commits wait, or stops the postmaster alone, or the service. */
export const HAND_FAULTS = ["promoted-by-hand", "sync-reset", "postmaster-stopped", "service-stopped"] as const;

/** A member that runs and is heard cannot commit. This has a world of its own (`blocked-commits`). */
export const COMMIT_FAULTS = ["disk-full", "cut-from-members"] as const;

/** All hosts lose power at once. This has worlds of its own, because every boot takes time. */
export const POWER_FAULTS = ["power-loss"] as const;

/** An administrator writes on a replica, which only MariaDB allows. */
export const REPLICA_WRITE_FAULTS = ["written-on-replica"] as const;

/** Copied machines have worlds of their own, because the coordinator cannot detect all that they do. */
export const COPY_FAULTS = ["agent-cloned"] as const;

/** Copies of the coordinator, and hosts that are given another's address (`copied-coordinators.ts`, `standby.ts`). */
export const RIVAL_FAULTS = [
  "coordinator-copied",
  "coordinator-cloned",
  "host-repointed",
  "operator-takeover",
  "deciding-coordinator-lost",
  "coordinators-partition",
] as const;

/** Older copies of data directories have worlds of their own, because log that all have lost cannot be recovered. */
export const DATA_FAULTS = ["data-restored"] as const;

/**
 * An operator rebuilds members, restarts servers and cancels that. They have worlds of their own
 * (`provisions-and-restarts`), and one seed in eight has them beside its other faults.
 */
export const RENEWAL_FAULTS = ["operator-provision", "operator-restart", "operator-cancel"] as const;

/** An operator takes the dataservice to a new major version. This has worlds of its own (`upgrade.ts`, `upgrading.ts`). */
export const UPGRADE_FAULTS = ["operator-upgrade", "operator-upgrade-to"] as const;

/** An operator changes the durability. This has worlds of its own (`changing-durability.ts`). */
export const DURABILITY_FAULTS = ["operator-durability"] as const;

/** An operator changes settings by which leases and polls are timed, or a host asks for a long lease. This has worlds of its own. */
export const SETTINGS_FAULTS = ["operator-settings", "operator-timing", "agent-restart-announced"] as const;

/** An operator stops and starts the replication of members. This has a world of its own (`stopped-replicators`). */
export const REPLICATOR_FAULTS = ["operator-replicator"] as const;

/** Whole sites fail, and operators move between them. They have worlds of their own (`sites.ts`). */
export const SITE_FAULTS = ["site-lost", "site-cut-off", "site-left-behind", "operator-site"] as const;

/** An operator types any command, and answers its questions. This has worlds of its own (`operator.ts`). */
export const COMMAND_FAULTS = ["operator-any"] as const;

/** Hosts that others refuse or do not reach. They have a world of their own (`shut-out.ts`). */
export const ACCESS_FAULTS = ["token-revoked", "unreached", "cut-from-sites", "cut-after-outage"] as const;

/** An operator changes the servers' configuration. This has worlds of its own (`changing-config.ts`). */
export const CONFIG_FAULTS = ["operator-config"] as const;

/** Hosts are replaced under their names. This has a world of its own (`replaced-hosts.ts`). */
export const REPLACEMENT_FAULTS = ["host-replaced"] as const;

/** An operator continues without the coordinator and a member. This has a world of its own (`continuing.ts`). */
export const CONTINUE_FAULTS = ["operator-continue"] as const;

/** Members get defects that their agents report. This has a world of its own (`defects.ts`). */
export const DEFECT_FAULTS = ["defects"] as const;

/** A connector misses the end of a reign. This has worlds of its own (`reads.ts`). */
export const READ_FAULTS = ["connector-stranded", "primary-isolated"] as const;

/** Faults that matter most with two members. They have worlds of their own (`pair.ts`). */
export const PAIR_FAULTS = [
  "crashes-in-turn",
  "crash-and-silence",
  "acks-withheld",
  "slow-catch-up",
  "overlap",
] as const;

export type FaultKind =
  | (typeof PAIR_FAULTS)[number]
  | (typeof READ_FAULTS)[number]
  | (typeof DEFECT_FAULTS)[number]
  | (typeof CONTINUE_FAULTS)[number]
  | (typeof REPLACEMENT_FAULTS)[number]
  | (typeof CONFIG_FAULTS)[number]
  | (typeof ACCESS_FAULTS)[number]
  | (typeof COMMAND_FAULTS)[number]
  | (typeof SITE_FAULTS)[number]
  | (typeof REPLICATOR_FAULTS)[number]
  | (typeof FAULT_KINDS)[number]
  | (typeof STORAGE_FAULTS)[number]
  | (typeof COMMIT_FAULTS)[number]
  | (typeof POWER_FAULTS)[number]
  | (typeof HAND_FAULTS)[number]
  | (typeof COPY_FAULTS)[number]
  | (typeof RIVAL_FAULTS)[number]
  | (typeof DATA_FAULTS)[number]
  | (typeof RENEWAL_FAULTS)[number]
  | (typeof UPGRADE_FAULTS)[number]
  | (typeof REPLICA_WRITE_FAULTS)[number]
  | (typeof DURABILITY_FAULTS)[number]
  | (typeof SETTINGS_FAULTS)[number];

export type Course = "disturbances" | "disturbed-coordinator" | "long-outages" | "timely-failovers";

export interface Scenario {
  /** What happens in place of random faults (`tolerance.ts`). */
  course?: Course;
  /** A fixed sequence of faults, which begins with the chaos (`counterexamples.ts`). */
  script?: (script: Script) => void;
  /** The longest disturbance of a course; by default what the timing tolerates. */
  maxDisturbanceMs?: number;
  /** The protocol versions of the hosts whose agents are of the previous release. */
  releasedAgents?: Record<string, number>;
  /** Whether agents can tell a reboot of their machine from a copy of it. */
  knowsMachines: boolean;
  /** How many times longer the longest faults last, so that they outlast a longer lease. */
  stretch?: number;
  /** Hosts that have only a connector. */
  routers?: string[];
  /** How far a clock's rate may differ from true time; by default as far as the timing `medium` allows. */
  clockError?: number;
  seed: number;
  members: { name: string; priority: number; site?: string }[];
  /** The seed spreads the members over two or three sites, and chooses the settings for them. */
  hasSites?: true;
  /** The primary loses the other sites, and its neighbours do not (`takeover.ts`). */
  hasTakeover?: true;
  /** Agents try each other's servers. */
  hasReachProbes?: true;
  /** Absent for a third place. */
  coordinatorSite?: string;
  /** Whether the first primary serves already. Otherwise it is read-only like the others. */
  primaryServes: boolean;
  settings: Settings;
  durability: Durability;
  syncPolicy: SyncPolicy;
  weather: Weather;
  chaosFromMs: number;
  chaosUntilMs: number;
  /** The mean time between two faults. */
  faultEveryMs: number;
  faults: FaultKind[];
  /** The probability that a task of an engine fails. */
  taskFailureP: number;
  /** The probability that an agent dies at each effect or write. */
  crashAtEffectP: number;
  /** The probability that the coordinator dies at each write or answer. */
  coordinatorCrashP: number;
  /** Whether a guardian fences if the agent cannot. Without one, no fault stops an agent near the end of its lease. */
  hasGuardian: boolean;
  /** Whether hosts may hang for longer than every time limit. Sync sets must be safe without time limits. */
  isUntimely: boolean;
  /** Whether a primary that gets no answer from the coordinator also polls through its peers. */
  hasTunnel: boolean;
  /** Whether it keeps doing that while replies come only through its peers, as a real agent does. */
  keepsTunnel?: true;
  /** Whether the coordinator has a standby. */
  hasStandby?: boolean;
  /**
   * From this moment on nothing happens that may end or start a reign. With `G7` only the coordinator and the
   * connections to it fail; with `healthy` nothing happens that would end a server. Null if anything may happen.
   */
  reignStays: { fromMs: number; rule: "G7" | "healthy" } | null;
  /** Whether a reply that arrives after the poll's timeout still reaches the state machine. */
  hasLateReplies: boolean;
  /** Whether servers say truly whether they are writable. Otherwise they deny it, and leases must be safe alone. */
  answersUpstream: boolean;
  /** Whether switches meet long transactions, and operators sometimes forbid to terminate them. */
  hasLongTransactions?: true;
  /** Some session blocks end because a transaction has stalled. */
  hasStalls?: true;
  /** A switch prepares and drains at once, so that most faults meet its handover. */
  hasQuickSwitches?: true;
  /** Whether every host has a connector, and a tool that restores backups, or only the routers. */
  hasConnectors?: true | "only-routers";
  /** Whether clients read through the writers' port of every connector. */
  hasReaders?: true;
  /** Whether every host has a backup tool, and reports on an archive. */
  hasArchive?: true;
  /** Whether another manager runs the servers until an operator adopts them. The faults begin only then. */
  isWatched?: true;
  /** Whether the time for which commits wait with `degrade` is checked. That needs a network that loses nothing. */
  checksDegrade?: true;
  /** Whether a failover must not be refused without need. The checker knows of no copies, restores and defects. */
  checksRefusals?: boolean;
  /** No commit may be acknowledged without a replica once the faults have begun. */
  alwaysWaits?: true;
  /** Whether every acknowledged commit must survive, also one that no replica has confirmed. */
  keepsEveryCommit?: boolean;
  /** Whether agents can read the end of a dead server's log. */
  readsTails: boolean;
  /** The longest delay of log on its way to a replica. The longer it is, the more only the primary's disk holds. */
  streamsTakeMs: number;
  /**
   * Whether each clock of a host has its own rate (`any`), or all three share one (`agree`). With `opposed` the first
   * primary is as slow, and all others as fast, as the guarantees allow.
   */
  clocks: "any" | "agree" | "opposed";
  /** Whether failed members that are intact are recovered without an operator. */
  autoRejoin: boolean;
  /** `autoRebuild` is set, every host allows clones, and no operator helps after the last fault. */
  isUnattended?: true;
  /** Whether every machine has a lease firewall, which closes with the lease whatever happens to the processes. */
  hasLeaseFirewall: boolean;
  /** Whether a promotion reserves the timeline numbers that earlier epochs may have used. */
  reservesTimelines: boolean;
  /** How the servers behave. */
  engine: EngineName;
}

/**
 * The scenario of a seed. One in six is a quiet world in which faults are aimed only at the end of leases. One in four
 * has busy operators and few other faults, so that their operations reach the last steps.
 */
export function scenarioOf(seed: number): Scenario {
  const scenario = scenarioWithoutRenewals(seed);
  const random = seededRandom(seed).fork("renewals");
  // Where nothing may end a reign, no operator restarts servers.
  if (scenario.reignStays !== null || !random.chance(1 / 8)) return scenario;
  return { ...scenario, faults: [...scenario.faults, ...RENEWAL_FAULTS] };
}

/**
 * What a seed adds in its own world: two in five have the default timing, and one in four has agents of the previous release. Named
 * worlds are made for the timing `medium`, under which more leases end in the same time.
 */
export function withVersions(scenario: Scenario): Scenario {
  const random = seededRandom(scenario.seed).fork("versions");
  const released = random.chance(1 / 4) ? scenario.members.filter(() => random.chance(0.6)) : [];
  const releasedAgents = Object.fromEntries(released.map(({ name }) => [name, random.pick([OLDEST_PROTOCOL_VERSION])]));
  if (!random.chance(2 / 5)) return { ...scenario, releasedAgents };
  const { takeoverMs, promoteMs } = DEFAULT_SETTINGS;
  const settings = { ...scenario.settings, ...TIMINGS.default, takeoverMs, promoteMs };
  const stretch = expiryWaitMs(settings, settings) / expiryWaitMs(MEDIUM_SETTINGS, MEDIUM_SETTINGS);
  // The same margin covers less drift during a longer lease.
  return { ...scenario, releasedAgents, settings, stretch, clockError: RATE_ERROR / stretch };
}

function scenarioWithoutRenewals(seed: number): Scenario {
  const random = seededRandom(seed).fork("scenario");
  const any = { ...anyScenario(seed, random), ...durabilityOf(seed) };
  const peers = seededRandom(seed).fork("peers");
  if (peers.chance(1 / 12)) return { ...any, ...coordinatorAway(peers, any) };
  if (peers.chance(1 / 12)) return { ...any, ...promiseHunt(peers) };
  const power = seededRandom(seed).fork("power");
  if (power.chance(1 / 20)) return { ...any, ...powerLoss(power, any) };
  // Drawn from a stream of its own, so that the seed's other scenarios do not change.
  const storage = seededRandom(seed).fork("storage lost");
  if (storage.chance(1 / 8)) return { ...any, ...lostStorage(storage, any) };
  if (any.durability === "sync" && random.chance(0.6)) return { ...any, ...quorumHunt(random) };
  if (random.chance(1 / 6)) return { ...any, ...leaseHunt(random), clocks: clocksOf(seed) };
  return random.chance(1 / 4) ? { ...any, ...busyOperators(random) } : any;
}

/** How wrong the clocks are in worlds about the end of leases. Drawn from a stream of its own. */
function clocksOf(seed: number): Scenario["clocks"] {
  return seededRandom(seed).fork("clocks").pick(["any", "agree", "opposed"]);
}

export const DEFAULT_POLICY = { k: 1, onLoss: "degrade", isDefault: true } as const;

/** About half of the worlds are synchronous. Drawn from a stream of its own, so that nothing else about a seed changes. */
function durabilityOf(seed: number): Pick<Scenario, "durability" | "syncPolicy"> {
  const random = seededRandom(seed).fork("durability");
  const durability = random.chance(1 / 3) ? "sync" : "async";
  const syncPolicy = { k: random.chance(0.8) ? 1 : 2, onLoss: random.chance(0.7) ? "block" : "degrade" } as const;
  // The default is what most users have.
  if (random.chance(0.35)) return { durability: "sync", syncPolicy: DEFAULT_POLICY };
  return { durability, syncPolicy };
}

/** All hosts lose power at once, and boot one after another. */
function powerLoss(random: Random, { settings }: Pick<Scenario, "settings">): Partial<Scenario> {
  const chaosFromMs = 5_000;
  return {
    settings: { ...settings, bootWaitMs: random.pick([10_000, 30_000]) },
    chaosFromMs,
    chaosUntilMs: chaosFromMs + random.between(10_000, 30_000),
    faultEveryMs: 5_000,
    faults: ["power-loss", ...random.shuffled([...BESIDE_POWER_LOSS]).slice(0, 2)],
    taskFailureP: 0,
    crashAtEffectP: 0,
    streamsTakeMs: 300,
  };
}

/** Faults that keep no host away for longer than a boot takes. */
const BESIDE_POWER_LOSS = [
  "coordinator-crash",
  "coordinator-eviction",
  "log-file-ended",
  "replay-held",
  "operator-switch",
] as const;

/** The coordinator's storage is restored or lost, among a few other faults. Spec: ID-9 */
function lostStorage(random: Random, { faults, chaosFromMs }: Scenario): Partial<Scenario> {
  const asked = STORAGE_FAULTS.filter(() => random.chance(0.7));
  const others = random.shuffled([...faults]).slice(0, random.whole(0, 4));
  return {
    faults: [...asked, STORAGE_FAULTS[0], ...others],
    chaosFromMs: Math.max(3_000, chaosFromMs),
    chaosUntilMs: Math.max(3_000, chaosFromMs) + random.between(15_000, 40_000),
    faultEveryMs: random.pick([2_500, 5_000]),
    hasLateReplies: false,
  };
}

function busyOperators(random: Random): Partial<Scenario> {
  const faults = ANY_FAULTS.filter((kind) => !kind.startsWith("operator"));
  const asked = random.pick<FaultKind[]>([
    ["operator-switch"],
    ["operator-switch", "operator-recover"],
    ["operator-fail", "operator-recover", "operator-switch"],
    ["operator-policy", "operator-fail", "operator-failover", "operator-recover"],
    ["operator-datasource", "operator-recover", "operator-force"],
  ]);
  const chaosFromMs = 3_000;
  return {
    weather: random.chance(0.7) ? FAIR_WEATHER : weatherOf(random),
    chaosFromMs,
    chaosUntilMs: chaosFromMs + random.between(15_000, 40_000),
    faultEveryMs: random.pick([1_000, 2_500]),
    // Each operator's command is three times as likely as another fault, and may come right after one.
    faults: [...asked, ...asked, ...asked, ...random.shuffled([...faults]).slice(0, random.whole(0, 2))],
    taskFailureP: random.chance(0.5) ? 0 : 0.05,
    crashAtEffectP: random.chance(0.7) ? 0 : 0.01,
    coordinatorCrashP: random.chance(0.7) ? 0 : 0.01,
  };
}

/**
 * Faults that only read quorums survive: quick successive failovers, and hosts that hang for long. Spec: SYNC-6
 */
function quorumHunt(random: Random): Partial<Scenario> {
  const chaosFromMs = 3_000;
  return {
    members: Array.from({ length: random.whole(3, 4) }, (_, index) => ({ name: `db${index + 1}`, priority: 0 })),
    weather: FAIR_WEATHER,
    chaosFromMs,
    chaosUntilMs: chaosFromMs + random.between(15_000, 40_000),
    faultEveryMs: random.pick([500, 1_500, 3_000]),
    faults: random.pick<FaultKind[]>([
      ["server-crash", "server-partition"],
      ["machine-sleep", "server-partition"],
      ["machine-sleep", "agent-pause", "server-crash"],
      ["server-crash", "machine-reboot", "server-partition", "server-partition"],
      ["agent-crash", "agent-partition", "server-partition", "coordinator-eviction"],
      ["operator-recover", "operator-recover", "server-crash", "machine-sleep"],
    ]),
    taskFailureP: random.chance(0.7) ? 0 : 0.1,
    crashAtEffectP: random.chance(0.7) ? 0 : 0.01,
    coordinatorCrashP: random.chance(0.7) ? 0 : 0.01,
    hasGuardian: random.chance(0.5),
    isUntimely: true,
  };
}

function leaseHunt(random: Random): Partial<Scenario> {
  const chaosFromMs = 2_000;
  return {
    weather: FAIR_WEATHER,
    chaosFromMs,
    chaosUntilMs: chaosFromMs + 40_000,
    faultEveryMs: 8_000,
    faults: random.pick([
      ["last-word"],
      ["wall-step"],
      ["last-word", "wall-step", "coordinator-wall-step"],
      ["last-word", "server-crash", "agent-pause"],
    ]),
    taskFailureP: 0,
    crashAtEffectP: 0,
    coordinatorCrashP: 0,
    hasGuardian: false,
    hasLateReplies: true,
    answersUpstream: random.chance(0.2),
  };
}

/**
 * A healthy dataservice whose primary, or every member, cannot reach the coordinator for seconds or minutes.
 * Spec: ALONE-5
 */
function coordinatorAway(random: Random, { durability }: Scenario): Partial<Scenario> {
  const chaosFromMs = 8_000;
  const isHolderAlone = random.chance(0.3);
  // Connections resend lost data. So if one member's answer is missing three times in a row, the line is cut: that is
  // not weather.
  const lossP = random.pick([0, 0, 0.01]);
  // With synchronous durability a primary is suspected after two lost polls, by design, and may be succeeded.
  const isLossless = durability === "sync";
  return {
    settings: { ...MEDIUM_SETTINGS, pollInOperationMs: 50 },
    weather: { ...FAIR_WEATHER, lossP: isLossless ? 0 : lossP, maxMs: random.pick([5, 20, 50]) },
    chaosFromMs,
    chaosUntilMs: chaosFromMs + random.between(30_000, 90_000),
    faultEveryMs: random.pick([5_000, 20_000]),
    faults: isHolderAlone ? ["agent-partition"] : ["coordinator-crash", "coordinator-away", "coordinator-eviction"],
    taskFailureP: 0,
    crashAtEffectP: 0,
    coordinatorCrashP: 0,
    hasGuardian: true,
    hasTunnel: isHolderAlone || random.chance(0.5),
    reignStays: { fromMs: chaosFromMs, rule: "G7" },
  };
}

/** Primaries often write on promises, while members that promised are restarted, cut off, and told to take over. */
function promiseHunt(random: Random): Partial<Scenario> {
  const chaosFromMs = 4_000;
  const others = [
    "agent-crash",
    "agent-pause",
    "machine-reboot",
    "wall-step",
    "server-crash",
    "operator-fail",
  ] as const;
  return {
    weather: random.chance(0.6) ? FAIR_WEATHER : weatherOf(random),
    chaosFromMs,
    chaosUntilMs: chaosFromMs + random.between(25_000, 50_000),
    faultEveryMs: random.pick([1_500, 4_000]),
    faults: [
      "agent-partition",
      "agent-partition",
      "coordinator-away",
      "server-partition",
      ...random.shuffled([...others]).slice(0, 2),
    ],
    hasGuardian: true,
    hasTunnel: random.chance(0.2),
  };
}

function anyScenario(seed: number, random: Random): Omit<Scenario, "durability" | "syncPolicy"> {
  const chaosFromMs = random.chance(0.25) ? 0 : random.between(1_000, 4_000);
  return {
    seed,
    members: Array.from({ length: random.whole(2, 5) }, (_, index) => ({
      name: `db${index + 1}`,
      priority: random.whole(0, 2),
    })),
    primaryServes: random.chance(0.5),
    settings: {
      ...MEDIUM_SETTINGS,
      pollInOperationMs: random.pick([20, 50, 100]),
      budget: random.chance(0.15) ? MEDIUM_SETTINGS.budget : 1_000,
    },
    weather: weatherOf(random),
    chaosFromMs,
    chaosUntilMs: chaosFromMs + random.between(8_000, 40_000),
    faultEveryMs: random.pick([300, 1_000, 3_000, 6_000]),
    faults: ANY_FAULTS.filter((kind) => random.chance(kind.startsWith("operator") ? 0.2 : 0.5)),
    taskFailureP: random.chance(0.5) ? 0 : random.between(0, 0.3),
    crashAtEffectP: random.chance(0.5) ? 0 : random.between(0, 0.02),
    coordinatorCrashP: random.chance(0.5) ? 0 : random.between(0, 0.02),
    hasGuardian: random.chance(0.5),
    isUntimely: false,
    hasTunnel: seed % 2 === 0,
    reignStays: null,
    hasLateReplies: random.chance(0.7),
    clocks: "any",
    reservesTimelines: true,
    engine: "postgres",
    answersUpstream: random.chance(0.5),
    streamsTakeMs: seededRandom(seed).fork("streams").pick([8, 8, 8, 300]),
    readsTails: seededRandom(seed).fork("tails").chance(0.8),
    knowsMachines: seededRandom(seed).fork("machines").chance(0.7),
    autoRejoin: seededRandom(seed).fork("rejoin").chance(0.4),
    hasLeaseFirewall: seededRandom(seed).fork("lease door").chance(0.4),
  };
}

/** Random network conditions, from good to bad. */
export function weatherOf(random: Random): Weather {
  const isFoul = random.chance(0.5);
  return {
    lossP: isFoul ? random.between(0, 0.3) : 0,
    duplicateP: isFoul ? random.between(0, 0.2) : 0,
    minMs: 1,
    maxMs: random.pick([5, 20, 100]),
    slowP: isFoul ? random.between(0, 0.2) : 0,
    slowMs: random.pick([300, 1_000, 5_000]),
  };
}
