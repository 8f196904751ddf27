/** Polls the coordinator that replied last. While that one does not reply, it polls all known coordinators. */
import type { LookupFunction } from "node:net";
import type { Logger } from "pino";
import type { Poll, CoordinatorAddress } from "#shared/domain/messages.ts";
import type { AgentConfig } from "../../config/config.ts";
import type { Detour } from "../peer/channel.ts";
import { skipRepeats } from "../../process/log.ts";
import { Addresses, configuredFor } from "./addresses.ts";
import { CoordinatorClient, type OnLate, ReplyChooser } from "./client.ts";
import type { PollOutcome } from "./failures.ts";

interface AddressedClient {
  address: CoordinatorAddress;
  token: string;
  client: CoordinatorClient;
}

export class CoordinatorClients {
  readonly addresses: Addresses;
  readonly #config: AgentConfig;
  readonly #lookup: LookupFunction;
  readonly #log: Logger;
  readonly #chooser = new ReplyChooser();
  #open: readonly AddressedClient[] = [];
  /** The address list from which `#open` was built. */
  #listed: readonly CoordinatorAddress[] = [];

  constructor(config: AgentConfig, lookup: LookupFunction, log: Logger) {
    const warn = skipRepeats((message) => log.warn(message));
    this.addresses = new Addresses(config, warn);
    this.#config = config;
    this.#lookup = lookup;
    this.#log = log;
  }

  /** Whether the last reply came through a peer. */
  get isDetoured(): boolean {
    return this.#clients()[0]?.client.isDetoured ?? false;
  }

  /** Returns one reply. If none arrives, returns the outcome of the poll at the current coordinator. Spec: STANDBY-4 */
  async poll(poll: Poll, detours: readonly Detour[] = [], onLate?: OnLate): Promise<PollOutcome> {
    const targets = this.#clients().slice(0, poll.unansweredMs === undefined ? 1 : undefined);
    const { outcome, index } = await this.#chooser.choose(
      targets.map(({ client }, position) => this.#pollAt(client, poll, position === 0 ? detours : [], onLate)),
    );
    const replied = targets[index]?.address;
    if (outcome.kind !== "reply" || !replied) return outcome;
    if (index > 0) this.#log.info(`polling the coordinator at ${replied.url} from now on`);
    this.addresses.learn(replied, outcome.reply.coordinators);
    return outcome;
  }

  close(): void {
    for (const { client } of this.#open) client.close();
  }

  async #pollAt(
    client: CoordinatorClient,
    poll: Poll,
    detours: readonly Detour[],
    onLate?: OnLate,
  ): Promise<PollOutcome> {
    const outcome = await client.poll(poll, detours, onLate);
    if (outcome.kind === "problem" && outcome.coordinator) this.addresses.refer(outcome.coordinator);
    return outcome;
  }

  /** Returns one client for each known address, in order. An address that is still known keeps its connection. */
  #clients(): readonly AddressedClient[] {
    const { all } = this.addresses;
    if (all === this.#listed) return this.#open;
    const before = this.#open;
    this.#listed = all;
    this.#open = all.map(
      (address) =>
        before.find(
          (each) =>
            each.address.url === address.url && each.address.ca === address.ca && each.token === this.#config.token,
        ) ?? this.#createClient(address),
    );
    for (const each of before) if (!this.#open.includes(each)) each.client.close();
    return this.#open;
  }

  #createClient(address: CoordinatorAddress): AddressedClient {
    const options = { ...configuredFor(this.#config, address), timeoutMs: this.#config.poll_timeout_ms };
    return { address, token: options.token, client: new CoordinatorClient({ ...options, lookup: this.#lookup }) };
  }
}
