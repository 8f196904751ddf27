/** Counts a primary's client sessions by address, every few seconds. Spec: SWITCH-13 */
import { LASTING } from "#shared/domain/direct-sessions.ts";
import { Deadline } from "../os/deadline.ts";
import type { ClientGroup } from "#shared/domain/messages.ts";
import { MAX_CLIENTS } from "#shared/domain/wire/limits.ts";

/**
 * How long sessions on the Unix socket stay in the report. A client that connects for each request, as PHP does, is
 * missing from most counts.
 */
const REMEMBER_SOCKET_MS = 60_000;

export class ClientWatch {
  readonly #pause = new Deadline(LASTING.minAgeMs);
  #tcp = { groups: [] as ClientGroup[], valid: new Deadline(0) };
  #socket = this.#tcp;

  get groups(): ClientGroup[] {
    const groups = [this.#socket, this.#tcp].flatMap((each) => (each.valid.isExpired ? [] : each.groups));
    return groups.slice(0, MAX_CLIENTS.addresses);
  }

  /**
   * Calls `query` if a count is due. Its rows have the fields of ClientGroup. Never rejects, because the count only
   * serves a warning.
   */
  async update(query: () => Promise<Record<string, unknown>[]>): Promise<void> {
    if (!this.#pause.isExpired) return;
    this.#pause.restart();
    const valid = new Deadline(2 * LASTING.minAgeMs);
    const groups = (await query().catch(() => [])).map(parseGroup).toSorted((a, b) => b.count - a.count);
    this.#pause.restart();
    this.#tcp = { groups: groups.filter(({ address }) => address !== ""), valid };
    const onSocket = groups.filter(({ address }) => address === "");
    if (onSocket.length > 0) this.#socket = { groups: onSocket, valid: new Deadline(REMEMBER_SOCKET_MS) };
  }
}

function parseGroup({ address, users, count, lasting }: Record<string, unknown>): ClientGroup {
  return {
    address: String(address).slice(0, MAX_CLIENTS.text),
    users: String(users).slice(0, MAX_CLIENTS.text),
    count: Number(count) || 0,
    lasting: Number(lasting) || 0,
  };
}
