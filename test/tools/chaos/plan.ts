/**
 * Which faults a seed has, and in which order. An episode begins with a dataservice that is well.
 *
 * Faults overlap only within an episode. With faults at random times nearly every outage would have an excuse, and the
 * next reboot would hide a member that never came back. Arbitrary overlaps are left to the simulator. Jepsen is not
 * used, because checking a history of unique inserts takes little code, and the work is in the hosts and faults.
 */
import { DEFAULT_SETTINGS } from "#shared/domain/settings.ts";
import { TIMINGS } from "#shared/domain/timing.ts";
import { type Disturbance, DISTURBANCES } from "../../support/harness/hosts/disturbances/kinds.ts";
import { seededRandom, type Random } from "../../sim/simulator/random.ts";
import type { FaultName } from "./faults.ts";

/** Which host that is, is decided when the fault strikes. `coordinator`: the one that decides. `storage`: that of backups and archive. */
export type Role = "primary" | "replica" | "coordinator" | "standby" | "storage" | "router";

export interface Step {
  fault: FaultName;
  role: Role;
  /** From the beginning of its episode. */
  afterMs: number;
  lastsMs: number;
  /** L1 does not apply: too few are left, so writes may stop until the repair. */
  isBeyondL1?: boolean;
  /** A command that nothing disturbs, and that has no reason to fail. */
  mustWork?: boolean;
  /** Its host is well again by the next step, which may strike it too. */
  isOverBeforeNext?: boolean;
  /** It is repaired early, once clients write again. */
  endsWithOutage?: boolean;
}

export interface Episode {
  name: string;
  steps: Step[];
  /** In place of steps. `share`: its length, as a part of the timing's tolerance. */
  disturbance?: { kind: Disturbance; share: number; outageMs: number };
}

const OF_ANY_HOST = [
  "kill-interrex",
  "freeze-interrex",
  "power-off",
  "reboot",
  "isolate",
  "cut-link",
  "delay",
  "loss",
  "full-disk",
  "stalled-disk",
] as const;
const OF_MEMBERS = [
  ...OF_ANY_HOST,
  "kill-server",
  "freeze-server",
  "freeze-host",
  "deaf",
  "mute",
  "no-calls-out",
  "no-calls-in",
  "cut-from-coordinators",
] as const;

/** `pair`: that of docs/install/pair.md. */
export type Shape = "pair" | "three" | "sites";

/** About so long after a primary has fallen silent, its failover begins. */
const FAILOVER_MS = DEFAULT_SETTINGS.ttlMs;
const PAIR_FAILOVER_MS = TIMINGS.economy.ttlMs;
/** A fault up to this length ends on time, often in the middle of a failover. A longer one lasts until clients write. */
export const MAX_BRIEF_MS = FAILOVER_MS + 2_500;

/** The pair's timing is slower, so its faults last longer. */
export const slownessMs = (shape: Shape): number => (shape === "pair" ? PAIR_FAILOVER_MS - FAILOVER_MS : 0);

function stepsBy(random: Random, shape: Shape = "three") {
  return (fault: FaultName, role: Role, more: Partial<Step> = {}): Step => {
    const lastsMs = random.chance(0.25)
      ? random.whole(FAILOVER_MS - 4_000, MAX_BRIEF_MS)
      : random.whole(15_000, 30_000);
    return { fault, role, afterMs: 0, lastsMs: lastsMs + slownessMs(shape), ...more };
  };
}

/** Those of backups, copies and the archive. */
function dataEpisodesOf(random: Random, shape: Shape): Episode[] {
  const step = stepsBy(random, shape);
  const alone = { mustWork: true };
  const soon = () => ({ afterMs: random.whole(1_000, 6_000) });
  const [outage, meanwhile] = [{ lastsMs: 30_000 }, { afterMs: random.whole(5_000, 15_000), lastsMs: 15_000 }];
  const episodes = {
    backup: [step("backup", "coordinator", alone)],
    verify: [step("verify", "coordinator", alone)],
    "replica:restore": [step("restore", "replica", alone)],
    "replica:provision": [step("provision", "replica", alone)],
    "crash-in-backup": [step("backup", "coordinator"), step("power-off", "primary", soon())],
    "switch-in-backup": [step("backup", "coordinator"), step("switch", "standby", soon())],
    "crash-in-verify": [step("verify", "coordinator"), step("kill-server", "primary", soon())],
    "crash-in-restore": [
      step("restore", "replica"),
      step("power-off", "primary", { afterMs: random.whole(5_000, 15_000), isBeyondL1: true }),
    ],
    "primary:kill-backups": [step("backup", "coordinator"), step("kill-backups", "primary", soon())],
    "primary:freeze-backups": [step("backup", "coordinator"), step("freeze-backups", "primary", soon())],
    "primary:unmount-archive": [step("unmount-archive", "primary")],
    "primary:delete-archived": [step("delete-archived", "primary", outage)],
    "primary:cut-archived": [step("cut-archived", "primary", outage)],
    "crash-with-full-archive": [step("full-archive", "storage", outage), step("power-off", "primary", meanwhile)],
    "crash-with-stalled-archive": [
      step("stalled-archive", "storage", outage),
      step("kill-server", "primary", meanwhile),
    ],
    "switch-with-stalled-archive": [
      step("stalled-archive", "storage", outage),
      step("switch", "coordinator", meanwhile),
    ],
  };
  return Object.entries(episodes).map(([name, steps]) => ({ name, steps }));
}

/** Those in which an operator changes the dataservice, alone or while something fails. */
function actEpisodesOf(random: Random, shape: Shape): Episode[] {
  const step = stepsBy(random, shape);
  const alone = { mustWork: true };
  const within = (ms: number) => ({ afterMs: random.whole(500, ms) });
  const episodes = {
    "config-undo": [step("config-undo", "coordinator", alone)],
    "config-restart": [step("config-restart", "coordinator", alone)],
    "config-bad": [step("config-bad", "coordinator", alone)],
    "crash-in-config": [step("config-set", "coordinator"), step("power-off", "primary", within(6_000))],
    "config-without-replica": [step("power-off", "replica"), step("config-set", "coordinator", within(6_000))],
    "coordinator-in-config": [step("config-restart", "standby"), step("kill-interrex", "coordinator", within(15_000))],
    "primary:replace": [step("replace", "primary", alone)],
    "crash-in-replace": [
      step("replace", "replica"),
      step("kill-server", "primary", { afterMs: random.whole(20_000, 60_000), isBeyondL1: true }),
    ],
    "primary:new-address": [step("new-address", "primary", alone)],
    "replica:new-address": [step("new-address", "replica", alone)],
    rotate: [step("rotate", "coordinator", alone)],
    "crash-in-rotate": [step("rotate", "coordinator"), step("power-off", "primary", within(6_000))],
    "fourth-member": [step("fourth-member", "coordinator", alone)],
    "primary:sigterm": [step("sigterm", "primary")],
    "replica:sigterm": [step("sigterm", "replica")],
    "replica:forget-source": [step("forget-source", "replica")],
    "replica:interrupt-provision": [step("interrupt-provision", "replica")],
  };
  return Object.entries(episodes).map(([name, steps]) => ({ name, steps }));
}

/**
 * The pair has no router, and its relay answers in place of a failing coordinator. Without its coordinator it has had the one failure
 * that it survives, so it cannot spare its replica for a reboot.
 */
const NOT_FOR_A_PAIR = new Set<Disturbance>([
  "pause-router",
  "step-router-clock",
  "failing-coordinator",
  "away:reboot-replica",
]);

/** Those that must be harmless. Most are as long as they may be. */
function calmEpisodesOf(random: Random, shape: Shape): Episode[] {
  const kinds = (Object.keys(DISTURBANCES) as Disturbance[]).filter(
    (kind) => shape !== "pair" || !NOT_FOR_A_PAIR.has(kind),
  );
  return kinds.map((kind) => {
    const share = random.chance(0.7) ? 1 : random.whole(20, 99) / 100;
    return { name: kind, steps: [], disturbance: { kind, share, outageMs: random.whole(10_000, 25_000) } };
  });
}

/** Each of these must be over before the next, without the coordinator. Spec: ALONE-11 */
function listRestartsAlone(silence: FaultName): Step[] {
  const steps: [FaultName, Role, afterS: number, lastsS: number][] = [
    [silence, "coordinator", 0, 220],
    ["kill-server", "primary", 20, 0],
    ["restart-service", "replica", 65, 0],
    ["restart-service", "primary", 100, 0],
    ["power-off-members", "primary", 150, 3],
  ];
  return steps.map(([fault, role, afterS, lastsS]) => ({
    fault,
    role,
    afterMs: afterS * 1_000,
    lastsMs: lastsS * 1_000,
    isBeyondL1: true,
    isOverBeforeNext: true,
  }));
}

/** Those in which the pair differs from three members: it has one replica, and a coordinator on the internet. */
function pairEpisodesOf(random: Random): Record<string, Step[]> {
  const step = stepsBy(random, "pair");
  const at = (afterMs: number, lastsMs: number) => ({ afterMs, lastsMs });
  const beyond = (afterMs: number, lastsMs: number) => ({ afterMs, lastsMs, isBeyondL1: true });
  const ofReplica = ["cut-members", "cut-replication", "stop-receiver"] as const;
  return {
    ...Object.fromEntries(ofReplica.map((fault) => [`replica:${fault}`, [step(fault, "replica", at(0, 30_000))]])),
    "replica:kill-connector": [step("kill-connector", "replica")],
    "replica:freeze-connector": [step("freeze-connector", "replica")],
    "replica:backlog": [step("backlog", "replica", at(0, 100_000))],
    "replica:restart-with-backlog": [step("restart-with-backlog", "replica", at(0, 100_000))],
    "coordinator:evict": [step("evict", "coordinator")],
    "coordinator:isolate": [step("isolate", "coordinator")],
    "coordinator:absent": [step("absent", "coordinator", at(0, random.whole(90_000, 180_000)))],
    "coordinator:answer-429": [step("answer-429", "coordinator", at(0, random.whole(75_000, 120_000)))],
    "coordinator-in-failover": [
      step("power-off", "primary"),
      step("evict", "coordinator", { afterMs: PAIR_FAILOVER_MS + random.whole(-3_000, 2_000) }),
    ],
    "crashes-in-turn": [
      step("slow-crash", "replica", at(0, random.whole(4_000, 6_000))),
      step("slow-crash", "primary", beyond(random.whole(1_500, 3_000), random.whole(8_000, 14_000))),
    ],
    "replica-lost-under-connections": [
      step("new-connections", "router", at(0, 36_000)),
      step("power-off", "replica", at(3_000, 30_000)),
    ],
    "crash-without-replica-uplink": [
      step("cut-from-coordinators", "replica", at(0, 60_000)),
      step("kill-server", "primary", beyond(40_000, 0)),
    ],
    "crash-with-stopped-applier": [
      step("stop-applier", "replica", at(0, 110_000)),
      step("power-off", "primary", beyond(30_000, 75_000)),
    ],
    "replica-returns-first": [
      step("power-off", "replica", at(0, 40_000)),
      step("power-off", "primary", beyond(35_000, 75_000)),
    ],
    "crash-without-coordinator": [
      step("absent", "coordinator", beyond(0, 45_000)),
      step("kill-server", "primary", beyond(35_000, 0)),
    ],
    "alone:absent": listRestartsAlone("absent"),
    "alone:unheard": listRestartsAlone("unheard"),
    "host-lost-without-coordinator": [
      step("absent", "coordinator", beyond(0, 50_000)),
      step("power-off", "primary", beyond(35_000, 115_000)),
    ],
    "all-members": [step("power-off", "primary", beyond(0, 65_000)), step("power-off", "replica", beyond(0, 65_000))],
    "all-hosts": [step("power-off-all", "coordinator", beyond(0, 43_000))],
    "quick-reboots": [step("power-off", "primary", beyond(0, 0)), step("power-off", "replica", beyond(0, 0))],
    "primary:quick-reboot": [step("power-off", "primary", at(0, 0))],
    "replica:quick-reboot": [step("power-off", "replica", at(0, 0))],
  };
}

/** Commits wait for a replica with one of these, because its server does not say that it has stopped. */
const OF_SILENT_REPLICAS = [
  "cut-replication",
  "isolate",
  "freeze-server",
  "freeze-host",
  "stalled-disk",
  "power-off",
] as const;
const OF_REPLICAS = [...OF_SILENT_REPLICAS, "kill-server", "slow-crash", "stop-receiver", "full-disk"] as const;
/** Long enough to show that a failover is refused. */
const HOST_LOST_MS = 65_000;

/**
 * Every replica has a fault, and then the primary's host is lost. In `waiting:` the commits still wait, so a replica must take
 * over. In `behind:` the pair's have gone on alone, and the fault may just have ended. Spec: SYNC-15
 */
function overlapEpisodesOf(random: Random, shape: Shape): Episode[] {
  const at = (fault: FaultName, role: Role, afterMs: number, lastsMs: number): Step => {
    return { fault, role, afterMs, lastsMs, isBeyondL1: role !== "replica" || shape !== "pair" };
  };
  const overlap = (fault: FaultName, lastsMs: number, lostAfterMs: number): Step[] => [
    ...Array.from({ length: shape === "pair" ? 1 : 2 }, () => at(fault, "replica", 0, lastsMs)),
    { ...at("power-off", "primary", lostAfterMs, HOST_LOST_MS), endsWithOutage: true },
  ];
  const waiting = OF_SILENT_REPLICAS.map((fault) => ({
    name: `waiting:${fault}`,
    steps: overlap(fault, 15_000, random.whole(4_000, 8_000)),
  }));
  const behind = OF_REPLICAS.map((fault) => {
    const lostAfterMs = fault === "kill-server" ? random.whole(0, 10_000) : random.whole(16_000, 22_000);
    const steps = overlap(fault, Math.max(0, lostAfterMs + random.pick([-2_000, 3_000, 10_000])), lostAfterMs);
    if (shape === "pair" && random.chance(0.5)) steps.push(at("failover", "coordinator", lostAfterMs + 45_000, 0));
    return { name: `behind:${fault}`, steps };
  });
  return [...waiting, ...behind];
}

function episodesOf(random: Random, shape: Shape): Episode[] {
  const step = stepsBy(random, shape);
  const singles = (role: Role, faults: readonly FaultName[]) =>
    faults.map((fault) => ({ name: `${role}:${fault}`, steps: [step(fault, role)] }));
  const beyond = { isBeyondL1: true };
  if (shape === "sites") {
    const givenUp = (fault: FaultName) => [
      step(fault, "primary", { lastsMs: 30_000 }),
      step("failover-site", "coordinator", { afterMs: FAILOVER_MS + random.whole(3_000, 13_000) }),
    ];
    return [
      { name: "site-lost", steps: givenUp("power-off-site") },
      { name: "site-cut-off", steps: givenUp("isolate-site") },
      { name: "site-returns", steps: [step("power-off-site", "primary", beyond)] },
      { name: "link-breaks", steps: [step("cut-sites", "replica", beyond)] },
      {
        name: "crash-without-link",
        steps: [
          step("cut-sites", "replica", beyond),
          step("kill-server", "primary", { afterMs: random.whole(0, 5_000), ...beyond }),
        ],
      },
      ...singles("primary", ["switch-site", "kill-server", "power-off"]),
    ];
  }
  const overlapping = {
    "two-crashes": [
      step("power-off", "primary", { lastsMs: 15_000 }),
      step("power-off", "primary", { afterMs: 30_000, ...beyond }),
    ],
    "two-members": [
      step("power-off", "replica"),
      step("power-off", "primary", { afterMs: random.whole(0, 10_000), ...beyond }),
    ],
    "all-members": (["primary", "replica", "replica"] as const).map((role) => step("power-off", role, beyond)),
    "coordinator-then-primary": [
      step("power-off", "coordinator", { lastsMs: 45_000 }),
      step("power-off", "primary", { afterMs: 30_000, lastsMs: 15_000 }),
    ],
    "coordinator-in-failover": [
      step("power-off", "primary"),
      step("kill-interrex", "coordinator", { afterMs: FAILOVER_MS + random.whole(-1_000, 2_000) }),
    ],
    "crash-in-switch": [
      step("switch", "coordinator"),
      step("power-off", "primary", { afterMs: random.whole(300, 2_000), ...beyond }),
    ],
    "crash-with-loss": [
      step("loss", "replica", { lastsMs: 20_000 }),
      step("kill-server", "primary", { afterMs: 5_000 }),
    ],
  };
  const ofMembers = [...singles("primary", [...OF_MEMBERS, "switch"]), ...singles("replica", OF_MEMBERS)];
  if (shape === "pair") {
    const { "coordinator-then-primary": _needsStandby, ...shared } = overlapping;
    const all = { ...shared, ...pairEpisodesOf(random), upgrade: [step("upgrade", "coordinator")] };
    const named = Object.entries(all).map(([name, steps]) => ({ name, steps }));
    return [...ofMembers, ...named, ...overlapEpisodesOf(random, shape)];
  }
  return [
    ...ofMembers,
    ...singles("coordinator", OF_ANY_HOST),
    ...singles("standby", ["power-off", "isolate"]),
    ...singles("router", ["kill-connector"]),
    // Its clients wait until it is replaced.
    { name: "router:freeze-connector", steps: [step("freeze-connector", "router", beyond)] },
    // The only connector is on the wrong side, so its clients wait for the repair.
    {
      name: "primary:isolate-with-connector",
      steps: [{ fault: "isolate-with-connector", role: "primary", afterMs: 0, lastsMs: 25_000, ...beyond }],
    },
    ...Object.entries(overlapping).map(([name, steps]) => ({ name, steps })),
    // Longer than the minute within which an alarm is due.
    {
      name: "all-hosts",
      steps: [{ fault: "power-off-others", role: "coordinator", afterMs: 0, lastsMs: 65_000, ...beyond }],
    },
    {
      name: "crash-without-coordinators",
      steps: [
        { fault: "isolate-coordinators", role: "coordinator", afterMs: 0, lastsMs: 40_000, ...beyond },
        { fault: "kill-server", role: "primary", afterMs: 35_000, lastsMs: 0, ...beyond },
      ],
    },
    { name: "alone:isolated", steps: listRestartsAlone("isolate-coordinators") },
    { name: "upgrade", steps: [step("upgrade", "coordinator")] },
    ...overlapEpisodesOf(random, shape),
  ];
}

/** The names of a shape's episodes, by their kind. */
export function listEpisodes(shape: Shape): Record<"faults" | "data" | "acts" | "calm", string[]> {
  const namesOf = (episodes: typeof episodesOf) => episodes(seededRandom(0), shape).map(({ name }) => name);
  if (shape === "sites") return { faults: namesOf(episodesOf), data: [], acts: [], calm: [] };
  return {
    faults: namesOf(episodesOf),
    data: namesOf(dataEpisodesOf),
    acts: namesOf(actEpisodesOf),
    calm: namesOf(calmEpisodesOf),
  };
}

/** Without end: those that are `named`, in their order, or else all, shuffled for each round. Of five, one is about data, two are acts, and one is a disturbance. */
export function* planOf(seed: number, shape: Shape, named?: readonly string[]): Generator<Episode, never> {
  const random = seededRandom(seed);
  const ofData = random.fork("data");
  const ofActs = random.fork("acts");
  const ofCalm = random.fork("calm");
  const calm = endlessly(ofCalm, shape, calmEpisodesOf);
  const [data, acts] = [endlessly(ofData, shape, dataEpisodesOf), endlessly(ofActs, shape, actEpisodesOf)];
  for (let round = 0; ; round += 1) {
    const all = episodesOf(random, shape);
    const pick = (name: string) =>
      [
        ...all,
        ...dataEpisodesOf(ofData, shape),
        ...actEpisodesOf(ofActs, shape),
        ...calmEpisodesOf(ofCalm, shape),
      ].filter((episode) => episode.name === name);
    const shuffled = random.shuffled(all.filter(({ name }) => name !== "upgrade"));
    // Once and early: it restarts everything, and would hide a leak.
    if (round === 0) shuffled.splice(random.whole(2, 6), 0, ...pick("upgrade"));
    for (const episode of named?.flatMap(pick) ?? shuffled) {
      yield episode;
      if (!named && shape !== "sites") yield* [acts, data, acts, calm].map((each) => each.next().value);
    }
  }
}

/** Only disturbances, shuffled for each round. */
export function calmPlanOf(seed: number, shape: Shape): Generator<Episode, never> {
  return endlessly(seededRandom(seed), shape, calmEpisodesOf);
}

function* endlessly(random: Random, shape: Shape, episodes: typeof episodesOf): Generator<Episode, never> {
  for (;;) yield* random.shuffled(episodes(random, shape));
}
