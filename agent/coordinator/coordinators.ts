/** Polls the coordinator that replied last, and every known one while that does not. */
import type { LookupFunction } from "node:net";
import type { Logger } from "pino";
import type { Poll } from "#shared/domain/messages.ts";
import type { Address } from "#shared/domain/standby.ts";
import type { AgentConfig } from "../config.ts";
import type { Detour } from "../peer/channel.ts";
import { Addresses, configuredFor } from "./addresses.ts";
import { CoordinatorClient, firstReply, type PollOutcome } from "./client.ts";

export class CoordinatorClients {
  readonly addresses: Addresses;
  readonly #config: AgentConfig & { lookup: LookupFunction };
  readonly #log: Logger;
  readonly #clients = new Map<string, CoordinatorClient>();

  constructor(config: AgentConfig, lookup: LookupFunction, log: Logger) {
    let last = "";
    this.addresses = new Addresses(config, (complaint) => {
      if (complaint !== last) log.warn(complaint);
      last = complaint;
    });
    this.#config = { ...config, lookup };
    this.#log = log;
  }

  /** Whether the last reply came through a peer. */
  get isDetoured(): boolean {
    return this.#clientOf(this.addresses.current).isDetoured;
  }

  /** The first reply counts; without one, what became of the poll at the current coordinator. Spec: STANDBY-4 */
  async poll(poll: Poll, detours: readonly Detour[] = []): Promise<PollOutcome> {
    const { current, all } = this.addresses;
    const others = poll.unansweredMs === undefined ? [] : all.slice(1);
    this.#closeAllBut(all);
    const { outcome, index } = await firstReply(
      this.#pollAt(current, poll, detours),
      others.map((address) => this.#pollAt(address, poll, [])),
    );
    if (outcome.kind !== "reply") return outcome;
    const replied = all[index] ?? current;
    if (index > 0) this.#log.info(`polling the coordinator at ${replied.url} from now on`);
    this.addresses.learn(replied, outcome.reply.coordinators);
    return outcome;
  }

  close(): void {
    this.#closeAllBut([]);
  }

  async #pollAt(address: Address, poll: Poll, detours: readonly Detour[]): Promise<PollOutcome> {
    const outcome = await this.#clientOf(address).poll(poll, detours);
    if (outcome.kind === "problem" && outcome.coordinator) this.addresses.refer(outcome.coordinator);
    return outcome;
  }

  #clientOf(address: Address): CoordinatorClient {
    const client =
      this.#clients.get(keyOf(address)) ??
      new CoordinatorClient({ ...configuredFor(this.#config, address), timeoutMs: this.#config.poll_timeout_ms });
    this.#clients.set(keyOf(address), client);
    return client;
  }

  #closeAllBut(known: readonly Address[]): void {
    for (const [key, client] of this.#clients) {
      if (known.some((address) => keyOf(address) === key)) continue;
      client.close();
      this.#clients.delete(key);
    }
  }
}

function keyOf({ url, ca }: Address): string {
  return `${url} ${ca}`;
}
