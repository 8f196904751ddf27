/**
 * Where this host's connector leads: the coordinator's replies say so, and while it does not answer, the other agents
 * prove it for themselves.
 */
import type { Clocks } from "#shared/domain/clocks.ts";
import type { ConnectorReport, Route } from "#shared/domain/messages.ts";
import type { AgentShell } from "#shared/core/shell/shell.ts";
import { bootNowMs, readClocks } from "../os/clocks.ts";
import type { ReadOnlyRoute, ReadWriteRoute } from "../connector/route-rules.ts";
import type { PeerPort } from "../peer/port.ts";

interface RoutePorts {
  readonly peers: PeerPort | null;
  connectorReport: () => ConnectorReport | null;
  /** `sentBootMs` is when the poll or question was sent, by the clock that includes sleep. */
  onRoutes: (routes: Route[], sentBootMs: number) => void;
}

export class Routes {
  readonly #ports: RoutePorts;
  readonly #shell: AgentShell;
  /** Until when clients may be let through, by the clock that includes sleep. */
  #provedUntilBootMs = Number.NEGATIVE_INFINITY;
  /** The member that the newest route for writers names, and whether its agent is being asked. */
  #writersTarget: string | null = null;
  #isAskingRoute = false;
  /** The coordinator's newest list for readers, and until when it holds. After half of that its members are asked. */
  #readers: { route: ReadOnlyRoute; untilBootMs: number } | null = null;
  #isAskingReaders = false;

  constructor(ports: RoutePorts, shell: AgentShell) {
    this.#ports = ports;
    this.#shell = shell;
  }

  get letsClientsThrough(): boolean {
    return this.#ports.connectorReport() !== null && bootNowMs() < this.#provedUntilBootMs;
  }

  /** Takes the routes of a reply to a poll that was sent at `sent`. */
  hear(routes: readonly Route[], sent: Clocks): void {
    this.#take(routes, sent);
    for (const route of routes) {
      if (route.service === "read-only") this.#readers = { route, untilBootMs: sent.bootMs + route.validMs };
    }
  }

  #take(routes: readonly Route[], sent: Clocks): void {
    this.#ports.onRoutes([...routes], sent.bootMs);
    this.#provedUntilBootMs = Math.max(this.#provedUntilBootMs, ...routes.map(({ validMs }) => sent.bootMs + validMs));
    for (const route of routes) {
      if (route.service === "read-write" && route.target) this.#writersTarget = route.target.member;
    }
  }

  /** Without the coordinator, the primary's own agent gives the proof for writers. Spec: NET-2, NET-3 */
  async askPeers(): Promise<void> {
    const { peers, connectorReport } = this.#ports;
    const member = this.#writersTarget ?? peers?.writers ?? null;
    if (member === null || this.#isAskingRoute || connectorReport() === null) return;
    // Spec: TOKEN-5
    if (this.#shell.state.live.barred.includes(member)) return;
    this.#isAskingRoute = true;
    const sent = readClocks();
    const route = this.#isSelf(member) ? this.#shell.route() : ((await peers?.askRoute(member)) ?? null);
    this.#isAskingRoute = false;
    // A member speaks only for itself.
    if (this.#shell.isStopped || route?.service !== "read-write" || route.target?.member !== member) return;
    this.#take([{ ...route, heardMsAgo: 0 }], sent);
    void this.#askReaders(route, sent);
  }

  /**
   * Without the coordinator the readers' listener relies on what the replicas of its last list say of themselves. That
   * counts only under the proof of the primary's agent, and no longer than that.
   * Spec: READ-2
   */
  async #askReaders({ epoch, target, validMs }: ReadWriteRoute, sent: Clocks): Promise<void> {
    const { peers, onRoutes } = this.#ports;
    const known = this.#readers;
    if (!known || !peers || !target || this.#isAskingReaders || known.route.epoch > epoch) return;
    // A young list needs no confirmation, so one lost poll cuts no session.
    if (sent.bootMs < known.untilBootMs - known.route.validMs / 2) return;
    this.#isAskingReaders = true;
    const question = { primary: target.member, epoch, maxLatencyMs: known.route.maxLatencyMs };
    const words = known.route.targets.map(async ({ member }) => {
      const word = this.#isSelf(member) ? this.#shell.readable(question) : await peers.askReader(member, question);
      // A member speaks only for itself.
      return word?.member === member ? [word] : [];
    });
    const targets = (await Promise.all(words)).flat();
    this.#isAskingReaders = false;
    // If the coordinator has answered meanwhile, its list is newer.
    if (this.#shell.isStopped || this.#readers !== known) return;
    const route = { ...known.route, epoch, targets, validMs: Math.min(validMs, known.route.validMs) };
    this.#readers = { route: known.route, untilBootMs: sent.bootMs + route.validMs };
    onRoutes([route], sent.bootMs);
  }

  #isSelf(member: string): boolean {
    return member === this.#shell.state.durable.host;
  }
}
