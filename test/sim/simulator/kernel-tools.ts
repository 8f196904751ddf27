/**
 * The tools with which an agent sets its host's lease firewall. They run one transaction at a time, in processes of
 * their own, which continue if the agent is paused or dead.
 */
import type { FirewallRule } from "#shared/core/member/state.ts";
import type { TaskOutcome } from "#shared/core/shell/ports.ts";
import type { Agent } from "./agent.ts";
import type { Host } from "./host.ts";
import type { Random } from "./random.ts";
import type { Scenario } from "./scenario.ts";
import type { World } from "./world.ts";

interface Work {
  rule: FirewallRule;
  ended: (outcome: TaskOutcome) => void;
}

const OVERTAKEN: TaskOutcome = { ok: false, code: "overtaken", detail: "" };
const REFUSED: TaskOutcome = { ok: false, code: "nft-refused", detail: "" };
/** The transaction may have been carried out. */
const LATE: TaskOutcome = { ok: false, code: "nft-late", detail: "" };

export class KernelTools {
  readonly #ports: { world: World; random: Random; scenario: Scenario };
  readonly #host: Host;
  readonly #agent: Agent;
  #isWorking = false;
  #next: Work | null = null;

  constructor(ports: { world: World; random: Random; scenario: Scenario }, host: Host, agent: Agent) {
    this.#ports = ports;
    this.#host = host;
    this.#agent = agent;
  }

  /** A newer request replaces one that waits. */
  setFirewall(work: Work): void {
    const overtaken = this.#next;
    this.#next = work;
    if (overtaken) this.#agent.soon(() => overtaken.ended(OVERTAKEN));
    if (!this.#isWorking) this.#begin();
  }

  #begin(): void {
    const work = this.#next;
    this.#next = null;
    this.#isWorking = work !== null;
    if (!work) return;
    const { world, random, scenario } = this.#ports;
    const { leaseFirewall, clock } = this.#host;
    const transaction = scenario.hasLeaseFirewall ? leaseFirewall.prepare(work.rule) : null;
    leaseFirewall.claim(this);
    const fails = transaction === null || (world.chaos && random.chance(scenario.taskFailureP));
    const isDeed = !fails || random.chance(0.5);
    const failure = isDeed || random.chance(0.5) ? LATE : REFUSED;
    if (work.rule.kind !== "none") leaseFirewall.mayStand = true;
    const { bootId } = clock;
    const carryOut = (): void => {
      if (isDeed && transaction && clock.bootId === bootId) leaseFirewall.commit(transaction, this);
      this.#agent.act(() => {
        if (!fails && work.rule.kind === "none") leaseFirewall.mayStand = false;
        work.ended(fails ? failure : { ok: true });
        if (this.#agent.isAlive) this.#begin();
      });
    };
    world.after(random.between(1, 25), () => {
      // If the agent is dead or halted, its transaction may be carried out late. It then opens nothing, unless the wall
      // clock was set back.
      const isLate = transaction?.kind === "timed" && !scenario.faults.includes("wall-step") && random.chance(0.3);
      if (isLate && !this.#agent.isAlive) world.after(random.between(100, 9_000), carryOut);
      else if (isLate && this.#host.isHalted) this.#host.backlog.push(carryOut);
      else carryOut();
    });
  }
}
