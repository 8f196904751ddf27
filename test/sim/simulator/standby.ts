/** A standby beside the coordinator, with a line between the two that breaks like any other. Spec: STANDBY-2, STANDBY-3 */
import { isDeciding, isStandby } from "#shared/core/cluster/coordinators/installation.ts";
import { describeStandby, describeStanding } from "#shared/core/cluster/coordinators/standby.ts";
import type { Poll, Reply } from "#shared/domain/messages.ts";
import { mirrorPair, type StandbyPair } from "#shared/domain/standby.ts";
import type { Checkers } from "./checkers.ts";
import type { Coordinator } from "./coordinator.ts";
import { QUIET } from "./copied-coordinators.ts";
import type { Network } from "./network.ts";
import type { Random } from "./random.ts";
import type { FaultKind, Scenario } from "./scenario.ts";
import type { World } from "./world.ts";

const PAIR: StandbyPair = {
  id: 1,
  own: { url: "coordinator", ca: null },
  other: { url: "standby", ca: null },
  isEnded: false,
};
const EXCHANGE_EVERY_MS = 300;
/** After this, failovers work again. */
const TAKEOVER_TIMEOUT_MS = 30_000;
const SETTLE_TIMEOUT_MS = 90_000;

interface PairPorts {
  world: World;
  network: Network;
  checkers: Checkers;
  random: Random;
  scenario: Scenario;
}

export class CoordinatorPair {
  readonly #ports: PairPorts;
  readonly #both: readonly [Coordinator, Coordinator];
  /** What each host has stored. */
  readonly #known = new Map<string, { current: Coordinator; id: number | undefined }>();
  #lostUntilMs = 0;

  constructor(ports: PairPorts, first: Coordinator) {
    this.#ports = ports;
    first.hearOfOther(PAIR, null);
    const standby = first.makeStandby();
    this.#both = [first, standby];
    this.#carry(first, standby, mirrorPair(PAIR));
    this.#carry(standby, first, PAIR);
  }

  idAt(host: string): number | undefined {
    return this.#known.get(host)?.id;
  }

  currentOf(host: string): Coordinator {
    return this.#known.get(host)?.current ?? this.#both[0];
  }

  /** A host that has not stored the standby's address is referred there by a refusal, if it gets one. */
  polledBy(host: string, { unansweredMs }: Poll): readonly Coordinator[] {
    const isKnown = this.idAt(host) !== undefined || isStandby(this.#both[0].stored);
    return unansweredMs !== undefined && isKnown ? this.#both : [this.currentOf(host)];
  }

  replied(host: string, current: Coordinator, { coordinators }: Reply): void {
    this.#known.set(host, { current, id: coordinators?.id ?? this.idAt(host) });
  }

  /** Cuts the line between the two, or those between one of them and some hosts, in one direction or in both. */
  partition(): void {
    const { random, scenario } = this.#ports;
    const { node } = random.pick(this.#both);
    const share = random.pick([0, 0.5, 1, 1]);
    const hosts = scenario.members.map(({ name }) => name).filter(() => random.chance(share));
    const others = share === 0 || random.chance(0.5) ? this.#both.map((each) => each.node) : [];
    this.#cut(node, [...hosts, ...others], random.between(1_000, 30_000));
  }

  /** The host of the coordinator that decides dies, or is cut off. In a world without other faults the standby must replace it in time. */
  lose(): void {
    const { world, random, scenario, checkers } = this.#ports;
    const isOnlyFault = scenario.reignStays !== null;
    const lost = this.#both.find(({ state }) => state && isDeciding(state));
    if (!lost || world.nowMs < this.#lostUntilMs || (isOnlyFault && !this.#isWhole())) return;
    const forMs = random.between(8_000, 40_000);
    this.#lostUntilMs = world.nowMs + forMs + 15_000 * Number(isOnlyFault);
    if (random.chance(0.5)) lost.crash(forMs);
    else
      for (const to of ["coordinator", "standby", ...scenario.members.map(({ name }) => name)])
        this.#cut(lost.node, [to], forMs, 1);
    if (!isOnlyFault || forMs < TAKEOVER_TIMEOUT_MS) return;
    world.after(TAKEOVER_TIMEOUT_MS, () => {
      const durable = this.#both.find((each) => each !== lost)?.stored.durable;
      const isReplaced = durable && isDeciding({ durable }) && durable.policy === "automatic" && !durable.restoration;
      if (world.chaos && !isReplaced) checkers.fail("L1", "the standby has not taken over in AUTOMATIC");
    });
  }

  /**
   * After the last fault one must decide, and the other follow it, with nobody typing. Then an operator gives the first its
   * role back, because the rest of the run watches that one.
   */
  settle(): void {
    const [first] = this.#both;
    const { world, scenario, checkers } = this.#ports;
    for (const each of this.#both) each.start();
    // A takeover that is due may still begin.
    world.runUntil(world.nowMs + scenario.settings.takeoverMs, () => checkers.violation !== null);
    this.#until("one coordinator decides, and the other has a copy", () => this.#isWhole());
    const isUnattended = scenario.faults.every((fault) => !fault.startsWith("operator-"));
    if (isUnattended && this.#both.some(({ stored }) => stored.durable.restoration?.kind === "unconfirmed"))
      checkers.fail("L1", "the policy is MANUAL, although no operator's request can be lost");
    if (!isDeciding(first.stored)) first.command({ kind: "coordinator-takeover", random: 0.5 });
    this.#until("the first coordinator decides again", () => isDeciding(first.stored) && this.#isWhole());
  }

  #until(what: string, holds: () => boolean): void {
    const { world, checkers } = this.#ports;
    world.runUntil(world.nowMs + SETTLE_TIMEOUT_MS, () => checkers.violation !== null || holds());
    if (!holds()) checkers.fail("L1", `waited in vain until ${what}`);
  }

  #isWhole(): boolean {
    const [a, b] = this.#both.map(({ stored }) => describeStanding(stored));
    const standbys = this.#both.flatMap(({ state }) => (state && describeStandby(state)) ?? []);
    const isKnown = standbys.length === 1 && standbys[0]?.state === "online" && standbys[0].unknownTo.length === 0;
    return isKnown && a?.number === b?.number && a?.version === b?.version;
  }

  #cut(node: string, others: string[], forMs: number, bothWaysP = 0.6): void {
    const { network, random } = this.#ports;
    const [isBoth, isOutgoing] = [random.chance(bothWaysP), random.chance(0.5)];
    for (const other of others) {
      if (isBoth || isOutgoing) network.block(node, other, forMs);
      if (isBoth || !isOutgoing) network.block(other, node, forMs);
    }
  }

  /** Unlike the real link, it also delivers copies late, twice and out of order. */
  #carry(from: Coordinator, to: Coordinator, pair: StandbyPair): void {
    const { world, network } = this.#ports;
    const { stored, state } = from;
    if (state) {
      network.send(from.node, to.node, () => {
        to.hearOfOther(pair, describeStanding(stored));
        to.takeCopy(stored);
      });
    }
    world.after(EXCHANGE_EVERY_MS, () => this.#carry(from, to, pair));
  }
}

const BETWEEN: FaultKind[] = ["deciding-coordinator-lost", "coordinators-partition", "coordinators-partition"];
const PAIRED: Partial<Scenario> = { ...QUIET, hasStandby: true, chaosUntilMs: 80_000, answersUpstream: false };

export const STANDBY_WORLDS: Record<string, Partial<Scenario>> = {
  // Only the coordinators' hosts fail, one at a time. So the primary must write on, and the policy stay.
  standby: { ...PAIRED, faults: ["deciding-coordinator-lost"], reignStays: { fromMs: 6_000, rule: "G7" } },
  "standby-partitions": {
    ...PAIRED,
    faults: [...BETWEEN, "server-partition", "server-crash", "machine-reboot", "coordinator-crash", "weather"],
    faultEveryMs: 5_000,
    hasLateReplies: true,
  },
  "standby-and-operators": {
    ...PAIRED,
    faults: [
      ...BETWEEN,
      "operator-takeover",
      "operator-switch",
      "operator-policy",
      "operator-fail",
      "operator-recover",
    ],
  },
};
