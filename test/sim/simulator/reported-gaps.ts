/**
 * Checks what the coordinator says about commits that waited for no replica, because a person had reset the primary's
 * setting. Once it has heard of that, it keeps the gap open until a replica holds them, or says that they may be lost.
 * Spec: WATCH-3, WATCH-4
 */
import { findDurabilityDoubt } from "#shared/core/cluster/durability/observed.ts";
import type { LogEvent } from "#shared/core/cluster/state/events.ts";
import type { ClusterState } from "#shared/core/cluster/state/state.ts";
import type { Poll } from "#shared/domain/messages.ts";
import type { Server } from "./server.ts";
import type { SyncReset } from "./sync-resets.ts";

export class ReportedGaps {
  readonly #fail: (what: string) => void;
  readonly #servers: ReadonlyMap<string, Server>;
  /** The resets that a primary has reported before another was chosen, and that no failover has answered for. */
  readonly #reported = new Set<SyncReset>();
  readonly #answered = new WeakSet<SyncReset>();

  constructor(servers: ReadonlyMap<string, Server>, fail: (what: string) => void) {
    this.#servers = servers;
    this.#fail = fail;
  }

  stored({ kind }: LogEvent): void {
    if (kind !== "commits-unprotected") return;
    for (const reset of this.#reported) this.#answered.add(reset);
    this.#reported.clear();
  }

  /** The coordinator has answered `poll`, which took it from `before` to `after`. */
  answered({ host, server }: Poll, before: ClusterState, after: ClusterState): void {
    const { phase } = before.durable;
    if (server && ("deposed" in phase ? phase.deposed : phase.primary) === host) {
      for (const { detail } of [...server.health.troubles, ...(server.health.repairs ?? [])]) {
        const reset = this.#servers.get(host)?.syncResets.named(detail);
        if (reset) reset.isHeard = true;
        if (reset && !this.#answered.has(reset)) this.#reported.add(reset);
      }
    }
    if (this.#reported.size > 0 && findDurabilityDoubt(after) === null) this.#judgeClaim(after);
  }

  #judgeClaim({ durable: { phase } }: ClusterState): void {
    const primary = phase.kind === "reigning" ? this.#servers.get(phase.primary) : undefined;
    const replicas = [...this.#servers.values()].filter((server) => server !== primary);
    for (const reset of this.#reported) {
      const write = reset.lastUnguarded;
      if (write && !(primary?.holds(write) && replicas.some((replica) => replica.holds(write))))
        this.#fail(`durability is claimed, and the acknowledged write at ${write.lsn} is not on two servers`);
      this.#answered.add(reset);
    }
    this.#reported.clear();
  }
}
