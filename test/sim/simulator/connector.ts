/** A host's connector, as far as operators' commands concern it: where it leads new clients, by the newest routes that it has heard. */
import type { ConnectorOrder, ConnectorReport, Reply } from "#shared/domain/messages.ts";
import type { World } from "./world.ts";

export class Connector {
  order: ConnectorOrder = "online";
  readonly #world: World;
  #answeredSeq = 0;
  #isHolding = false;
  /** It takes up to 2 s to save its idle sessions, depending on the operation. */
  #preparation: { op: number; epoch: number; doneAtMs: number } | null = null;
  #readers = { members: [] as string[], untilMs: 0 };

  constructor(world: World) {
    this.#world = world;
  }

  get report(): ConnectorReport {
    const state = this.#isHolding ? "on-hold" : "online";
    const { op = 0, epoch = 0, doneAtMs = Infinity } = this.#preparation ?? {};
    return {
      pid: 1,
      state: this.order === "online" ? state : "offline",
      created: 1,
      active: 1,
      targets: [],
      forecast: { keepsSessions: true, wouldCut: [] },
      ...(this.#world.nowMs >= doneAtMs && {
        sessions: { epoch, preparedFor: op, leaving: 0, parked: 0, moved: 0, cut: [] },
      }),
    };
  }

  /** Whether a new reader can be led to this member. */
  leadsReadersTo(member: string): boolean {
    return this.#world.nowMs < this.#readers.untilMs && this.#readers.members.includes(member);
  }

  hear({ answersSeq, routes, connector }: Reply): void {
    if (answersSeq <= this.#answeredSeq) return;
    this.#answeredSeq = answersSeq;
    this.order = connector?.order ?? "online";
    for (const route of routes) {
      if (route.service === "read-write") {
        const op = route.prepareFor?.op;
        this.#isHolding = route.hold;
        if (op !== undefined && op !== this.#preparation?.op)
          this.#preparation = { op, epoch: route.epoch, doneAtMs: this.#world.nowMs + (op % 3) * 1_000 };
      } else {
        const members = route.targets.map(({ member }) => member).filter((name) => !connector?.draining.includes(name));
        this.#readers = { members, untilMs: this.#world.nowMs + route.validMs };
      }
    }
  }
}
