/** The two listeners of a host's connector. Real code decides what routes mean, and asks the peers for them. */
import type { Clocks } from "#shared/domain/clocks.ts";
import type { Reply, Route } from "#shared/domain/messages.ts";
import { READ_ONLY } from "#shared/core/connector/read-only.ts";
import { READ_WRITE, type RouteState } from "#shared/core/connector/route-proof.ts";
import { Routes } from "#shared/core/shell/routes.ts";
import type { AgentShell } from "#shared/core/shell/shell.ts";
import type { Host } from "./host.ts";

/** Asks another host's agent. `then` gets undefined if no answer comes in time. */
export type AskPeer = <T>(peer: string, answer: (shell: AgentShell) => T, then: (word: T | undefined) => void) => void;

export class Listeners {
  readers = READ_ONLY.initial;
  hasPolled = false;
  /** Called after each change of the two. */
  onRoutes: () => void = () => {};
  readonly routes: Routes;
  readonly #host: Host;

  constructor(host: Host, shell: AgentShell, ask: AskPeer) {
    this.#host = host;
    this.routes = new Routes(
      {
        clocks: () => host.clock.read(),
        hasConnector: () => true,
        storedPrimary: () => host.storedWriters,
        storedReaders: () => host.storedReaders,
        askRoute: (member, then) =>
          ask(
            member,
            (peer) => peer.route(host.name),
            (route) => then(route ?? null),
          ),
        askReader: (member, question, then) =>
          ask(
            member,
            (peer) => peer.readable(question),
            (word) => then(word ?? null),
          ),
        onRoutes: (routes, sentMs) => this.#take(routes, sentMs),
      },
      shell,
    );
  }

  get writers(): RouteState {
    return this.#host.writers;
  }

  /** Takes what became of a poll. */
  hear(reply: Reply | null, sent: Clocks): void {
    this.hasPolled = true;
    if (reply) this.routes.handleRoutes(reply.routes, sent);
    else this.routes.requestRoutesFromPeers();
    const writers = reply?.routes.find((route) => route.service === "read-write");
    if (writers?.target) this.#host.storedWriters = writers.target.member;
    this.#host.storedReaders = reply?.routes.find((route) => route.service === "read-only") ?? this.#host.storedReaders;
  }

  #take(routes: Route[], sentMs: number): void {
    for (const route of routes) {
      if (route.service === "read-write") this.#host.writers = READ_WRITE.accept(this.writers, route, sentMs).state;
      else this.readers = READ_ONLY.accept(this.readers, route, sentMs).state;
    }
    this.onRoutes();
  }
}
