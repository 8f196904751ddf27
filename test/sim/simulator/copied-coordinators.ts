/** The coordinator is copied, the copies run beside the original, and hosts are split between them. Spec: ONE-2, ONE-3 */
import type { Coordinator } from "./coordinator.ts";
import type { FaultPorts } from "./faults.ts";
import type { Host } from "./host.ts";
import { FAIR_WEATHER } from "./network.ts";
import type { Random } from "./random.ts";
import type { FaultKind, Scenario } from "./scenario.ts";

const MAX_RIVALS = 2;

/** The copies of a coordinator, and which of them each host's configuration names. */
export class Rivals {
  all: Coordinator[] = [];
  readonly #polled = new Map<string, () => Coordinator>();

  add(rival: Coordinator): void {
    this.all.push(rival);
  }

  /** From now on the polls of `host` arrive where `choose` says. One name can lead to several machines. */
  point(host: string, choose: () => Coordinator): void {
    this.#polled.set(host, choose);
  }

  /** `rival` now has the address that `first` had. */
  takeAllFrom(first: Coordinator, rival: Coordinator, members: readonly { name: string }[]): void {
    for (const { name } of members) if (this.polledBy(name, first) === first) this.point(name, () => rival);
  }

  polledBy(host: string, first: Coordinator): Coordinator {
    return this.#polled.get(host)?.() ?? first;
  }

  /** Draws nothing where there is no copy. */
  anyBeside(first: Coordinator, random: Random): Coordinator {
    return this.all.length === 0 ? first : random.pick([first, ...this.all]);
  }

  /** An operator stops all copies, and gives every host the address of the one that is left. */
  scrapAll(): void {
    for (const rival of this.all) rival.scrap();
    this.all = [];
    this.#polled.clear();
  }
}

/** Starts the present state, or a backup, on another host. Some hosts get its address, one after the other. */
export function copyCoordinator(ports: FaultPorts): void {
  const { world, random, coordinator, hosts } = ports;
  if (coordinator.rivals.all.length >= MAX_RIVALS) return;
  const stored = random.chance(0.6) ? coordinator.stored : coordinator.anyCopy(random);
  const goesAlong = random.chance(0.5);
  coordinator.copy(stored, { isClone: false, goesAlong });
  const copy = goesAlong ? coordinator : (coordinator.rivals.all.at(-1) ?? coordinator);
  const share = random.pick([0.4, 0.7, 1]);
  const withinMs = random.pick([500, 4_000, 15_000]);
  for (const { name } of hosts.filter(() => random.chance(share))) {
    world.after(random.between(0, withinMs), () => {
      if (!world.chaos) return;
      world.note(name, "polls the copy");
      coordinator.rivals.point(name, () => copy);
    });
  }
}

/** A host gets the address of any coordinator, or a name that leads to each of them by chance. */
export function repoint({ random, coordinator }: FaultPorts, { name }: Host): void {
  const any = (): Coordinator => coordinator.rivals.anyBeside(coordinator, random);
  const one = any();
  coordinator.rivals.point(name, random.chance(0.7) ? () => one : any);
}

/** A copy that cannot know that it is one gets the primary and some replicas. Spec: UPSTREAM-1 */
export function cloneCoordinator({ random, coordinator, hosts }: FaultPorts): void {
  const { phase } = coordinator.stored.durable;
  if (coordinator.rivals.all.length > 0 || phase.kind !== "reigning" || !phase.opened) return;
  coordinator.copy(coordinator.stored, { isClone: true, goesAlong: false });
  const [clone = coordinator] = coordinator.rivals.all;
  for (const { name } of hosts) {
    if (name === phase.primary || random.chance(0.3)) coordinator.rivals.point(name, () => clone);
  }
}

const MOVES: FaultKind[] = [
  "coordinator-copied",
  "coordinator-copied",
  "host-repointed",
  "host-repointed",
  "operator-takeover",
];

export const QUIET: Partial<Scenario> = {
  weather: FAIR_WEATHER,
  chaosFromMs: 6_000,
  chaosUntilMs: 50_000,
  faultEveryMs: 3_000,
  taskFailureP: 0,
  crashAtEffectP: 0,
  coordinatorCrashP: 0,
  isUntimely: false,
  reignStays: null,
};

export const COPIED_COORDINATORS: Record<string, Partial<Scenario>> = {
  // Replicas do not ask the old primary's server, so the choice of one coordinator must be safe alone.
  "copied-coordinators": {
    ...QUIET,
    faults: [...MOVES, "server-partition", "server-partition", "server-crash", "agent-partition", "coordinator-crash"],
    answersUpstream: false,
    hasLateReplies: true,
  },
  "copied-coordinators-and-operators": {
    ...QUIET,
    faults: [
      ...MOVES,
      "operator-switch",
      "operator-policy",
      "operator-recover",
      "operator-fail",
      "machine-reboot",
      "weather",
    ],
    faultEveryMs: 1_500,
    answersUpstream: false,
  },
  // Nothing else fails, so the primary must write on.
  "moved-coordinators": { ...QUIET, faults: MOVES, reignStays: { fromMs: 6_000, rule: "G7" } },
  // The copy has the number of its original, so the question to the old primary must be safe alone.
  "cloned-coordinators": {
    ...QUIET,
    durability: "async",
    faults: ["coordinator-cloned"],
    answersUpstream: true,
    hasLeaseFirewall: true,
    hasTunnel: false,
  },
};
