/** Keeps the connections of one client address on one replica, for as long as any of them is open. Spec: READ-1 */
import { randomInt } from "node:crypto";
import type { MemberName } from "#shared/domain/names.ts";
import type { Destination } from "#shared/core/connector/route-rules.ts";

export type ChooseDestination = (destinations: Destination[]) => Destination | null;

export class Sticky {
  readonly #clients = new Map<string, { connections: number; member: MemberName | null }>();
  readonly #spread: ChooseDestination;

  /** `spread` chooses for a client that has no replica yet, or whose replica is unavailable. */
  constructor(spread: ChooseDestination) {
    this.#spread = spread;
  }

  /** Registers one connection, which must call `leave` when it closes. */
  join(address: string): { choose: ChooseDestination; leave: () => void } {
    const client = this.#clients.get(address) ?? { connections: 0, member: null };
    this.#clients.set(address, client);
    client.connections += 1;
    return {
      choose: (all) => {
        const own = all.find(({ target, isFallback }) => !isFallback && target.member === client.member);
        if (own || all.length === 0) return own ?? null;
        // Start at a random replica. Most connectors have a single client address, so they would otherwise all choose
        // the same one.
        const first = randomInt(all.length);
        const chosen = this.#spread([...all.slice(first), ...all.slice(0, first)]);
        if (chosen && !chosen.isFallback) client.member = chosen.target.member;
        return chosen;
      },
      leave: () => {
        client.connections -= 1;
        if (client.connections === 0) this.#clients.delete(address);
      },
    };
  }
}
