/**
 * Keeps the connector's own logins out of the clients' way. If an account has a connection limit, the connector may be
 * using its last connection, and the server would refuse a client. So they take turns. Spec: KEEP-9
 */
import { Deadline } from "../../os/deadline.ts";
import { until } from "../../os/wait.ts";

/** Neither side waits longer for the other. Reading a catalog that has not changed takes some milliseconds. */
const MAX_WAIT_MS = 1_000;
const POLL_EVERY_MS = 2;

export class OwnLogins {
  /** By catalog key, what the latest own login has met. */
  readonly found = new Map<string | null, "no-limit" | "limit" | "refusal">();
  #clients = 0;
  #hasTurn = false;

  async runClientLogin<T>(logIn: () => Promise<T>): Promise<T> {
    if (this.#hasTurn) await waitUntil(() => !this.#hasTurn);
    this.#clients += 1;
    return logIn().finally(() => (this.#clients -= 1));
  }

  /** `work` must not end before the server has closed its connection. Only one may run at a time. */
  async runOwnLogin<T>(key: string | null, work: () => Promise<T>): Promise<T> {
    if (this.found.get(key) === "no-limit") return work();
    this.#hasTurn = true;
    await waitUntil(() => this.#clients === 0);
    return work().finally(() => (this.#hasTurn = false));
  }
}

function waitUntil(isOver: () => boolean): Promise<unknown> {
  return until({ everyMs: POLL_EVERY_MS, deadline: new Deadline(MAX_WAIT_MS) }, isOver);
}
