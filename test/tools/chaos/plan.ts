/**
 * Which faults a seed has, and in which order. An episode begins with a dataservice that is well.
 *
 * Faults overlap only within an episode. With faults at random times nearly every outage would have an excuse, and the
 * next reboot would hide a member that never came back. Arbitrary overlaps are left to the simulator. Jepsen is not
 * used, because checking a history of unique inserts takes little code, and the work is in the hosts and faults.
 */
import { DEFAULT_SETTINGS } from "#shared/domain/settings.ts";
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

/** About so long after a primary has fallen silent, its failover begins. */
const FAILOVER_MS = DEFAULT_SETTINGS.ttlMs;
/** A fault up to this length ends on time, often in the middle of a failover. A longer one lasts until clients write. */
export const MAX_BRIEF_MS = FAILOVER_MS + 2_500;

function stepsBy(random: Random) {
  return (fault: FaultName, role: Role, more: Partial<Step> = {}): Step => {
    const lastsMs = random.chance(0.25)
      ? random.whole(FAILOVER_MS - 4_000, MAX_BRIEF_MS)
      : random.whole(15_000, 30_000);
    return { fault, role, afterMs: 0, lastsMs, ...more };
  };
}

/** Those of backups, copies and the archive. */
function dataEpisodesOf(random: Random): Episode[] {
  const step = stepsBy(random);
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
function actEpisodesOf(random: Random): Episode[] {
  const step = stepsBy(random);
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

export const CALM_EPISODES = Object.keys(DISTURBANCES) as Disturbance[];

/** Those that must be harmless. Most are as long as they may be. */
function calmEpisodesOf(random: Random): Episode[] {
  return CALM_EPISODES.map((kind) => {
    const share = random.chance(0.7) ? 1 : random.whole(20, 99) / 100;
    return { name: kind, steps: [], disturbance: { kind, share, outageMs: random.whole(10_000, 25_000) } };
  });
}

function episodesOf(random: Random, hasSites: boolean): Episode[] {
  const step = stepsBy(random);
  const singles = (role: Role, faults: readonly FaultName[]) =>
    faults.map((fault) => ({ name: `${role}:${fault}`, steps: [step(fault, role)] }));
  const beyond = { isBeyondL1: true };
  if (hasSites) {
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
  return [
    ...singles("primary", [...OF_MEMBERS, "switch"]),
    ...singles("replica", OF_MEMBERS),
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
    { name: "upgrade", steps: [step("upgrade", "coordinator")] },
  ];
}

const namesOf = (hasSites: boolean): string[] => episodesOf(seededRandom(0), hasSites).map(({ name }) => name);
export const DATA_EPISODES = dataEpisodesOf(seededRandom(0)).map(({ name }) => name);
export const ACT_EPISODES = actEpisodesOf(seededRandom(0)).map(({ name }) => name);
export const EPISODES = [...namesOf(false), ...DATA_EPISODES, ...ACT_EPISODES, ...CALM_EPISODES];
export const SITE_EPISODES = namesOf(true);

/** Without end: those that are `named`, in their order, or else all, shuffled for each round. Of five, one is about data, two are acts, and one is a disturbance. */
export function* planOf(seed: number, named?: readonly string[], hasSites = false): Generator<Episode, never> {
  const random = seededRandom(seed);
  const ofData = random.fork("data");
  const ofActs = random.fork("acts");
  const ofCalm = random.fork("calm");
  const calm = endlessly(ofCalm, calmEpisodesOf);
  const [data, acts] = [endlessly(ofData, dataEpisodesOf), endlessly(ofActs, actEpisodesOf)];
  for (let round = 0; ; round += 1) {
    const all = episodesOf(random, hasSites);
    const pick = (name: string) =>
      [...all, ...dataEpisodesOf(ofData), ...actEpisodesOf(ofActs), ...calmEpisodesOf(ofCalm)].filter(
        (episode) => episode.name === name,
      );
    const shuffled = random.shuffled(all.filter(({ name }) => name !== "upgrade"));
    // Once and early: it restarts everything, and would hide a leak.
    if (round === 0) shuffled.splice(random.whole(2, 6), 0, ...pick("upgrade"));
    for (const episode of named?.flatMap(pick) ?? shuffled) {
      yield episode;
      if (!named && !hasSites) yield* [acts, data, acts, calm].map((each) => each.next().value);
    }
  }
}

/** Only disturbances, shuffled for each round. */
export function calmPlanOf(seed: number): Generator<Episode, never> {
  return endlessly(seededRandom(seed), calmEpisodesOf);
}

function* endlessly(random: Random, episodes: (random: Random) => Episode[]): Generator<Episode, never> {
  for (;;) yield* random.shuffled(episodes(random));
}
