/**
 * The coordinators that this agent knows: the configured one, and those named in signed replies. They are stored on
 * disk, because the configured one may be gone at the next start. The file does not decide whom to obey: members follow
 * the highest installation number (ONE-2).
 */
import { join } from "node:path";
import * as z from "zod";
import type { Address, Coordinators } from "#shared/domain/standby.ts";
import { readIfExists } from "#shared/io/read-file.ts";
import { addressOf, mayFollow } from "#shared/net/way.ts";
import { zAddress, zCoordinators } from "#shared/protocol/wire.ts";
import type { AgentConfig } from "../../config/config.ts";
import { writeDurably } from "../../os/files.ts";
import { renewedCa } from "#shared/net/certificates.ts";

const zKnown = z.strictObject({
  format: z.literal(1),
  /** The value of `coordinator` in agent.toml. If the operator changes that, the rest of this file is ignored. */
  configured: z.string(),
  /** The coordinator that replied last. */
  current: zAddress,
  named: zCoordinators.nullable(),
});
type Known = z.infer<typeof zKnown>;

export type AddressesConfig = Pick<AgentConfig, "coordinator" | "ca" | "state_directory"> &
  Partial<Pick<AgentConfig, "rotated">>;

export class Addresses {
  readonly #path: string;
  readonly #config: AddressesConfig;
  readonly #configuredUrl: string;
  readonly #onTrouble: (complaint: string) => void;
  #known: Known;
  #stored: Known;
  /** An address named in a refusal. Refusals are unsigned, so it is stored only after it has replied. */
  #referred: Address | null = null;
  #all: readonly Address[] | null = null;

  constructor(config: AddressesConfig, onTrouble: (complaint: string) => void = () => {}) {
    this.#path = join(config.state_directory, "coordinators.json");
    this.#config = config;
    this.#configuredUrl = addressOf(new URL(config.coordinator));
    this.#onTrouble = onTrouble;
    const [stored, configured] = [this.#read(), this.#configured.url];
    const first = { format: 1, configured, current: this.#configured, named: null } as const;
    this.#known = this.#stored = stored?.configured === configured ? stored : first;
  }

  get #configured(): Address {
    return { url: this.#configuredUrl, ca: this.#config.ca ?? null };
  }

  /** Drops the cached list after a rotation has changed the configuration. */
  renew(): void {
    this.#all = null;
  }

  get current(): Address {
    return this.#trusted(this.#known.current);
  }

  /** The coordinator and its standby, or an empty list if there is no standby. */
  get pair(): Address[] {
    const addresses = this.#known.named?.addresses ?? [];
    return addresses.length > 1 ? addresses.map((address) => this.#trusted(address)) : [];
  }

  /** All known addresses, the current one first. Returns the same array until an address changes. */
  get all(): readonly Address[] {
    return (this.#all ??= this.#list());
  }

  /** The id of the coordinator list that is stored on disk. */
  get id(): number | undefined {
    return this.#stored.named?.id;
  }

  refer(address: Address): void {
    if (this.all.some(({ url }) => url === address.url) || !this.#isAllowed(address)) return;
    this.#referred = address;
    this.#all = null;
  }

  /**
   * Records that `current` has replied, along with the coordinators that its reply named, if any. Never throws.
   * Spec: STANDBY-4
   */
  learn(current: Address, named: Coordinators | undefined): void {
    const isNews = named?.addresses.every((address) => this.#isAllowed(address)) === true;
    const isSame = !isNews && current.url === this.#known.current.url;
    if (!isSame || this.#referred) this.#all = null;
    this.#referred = null;
    if (isSame) return;
    this.#known = { ...this.#known, current, ...(isNews && { named }) };
    try {
      writeDurably(this.#path, `${JSON.stringify(this.#known)}\n`);
      this.#stored = this.#known;
    } catch (error) {
      this.#onTrouble(
        `${this.#path} cannot be written (${(error as NodeJS.ErrnoException).code}): make its directory writable`,
      );
    }
  }

  #list(): Address[] {
    const all = [
      this.current,
      ...this.pair,
      this.#configured,
      ...(this.#referred ? [this.#trusted(this.#referred)] : []),
    ];
    return all.filter(({ url }, index) => all.findIndex((other) => other.url === url) === index);
  }

  /** Returns the address with the CA to trust for it. The configured address always uses `ca_file`. */
  #trusted(address: Address): Address {
    if (address.url === this.#configuredUrl) return this.#configured;
    const trust = this.#config.rotated?.trust;
    return trust && address.ca !== null ? { ...address, ca: renewedCa(address.ca, trust) } : address;
  }

  #isAllowed({ url }: Address): boolean {
    if (mayFollow(this.#configured.url, url)) return true;
    this.#onTrouble(`the coordinator at ${url} is not polled, because it has no TLS: set it up with --tls`);
    return false;
  }

  #read(): Known | null {
    try {
      const text = readIfExists(this.#path);
      return text === null ? null : zKnown.parse(JSON.parse(text));
    } catch (error) {
      const why = (error as NodeJS.ErrnoException).code ?? "damaged or of another format";
      this.#onTrouble(`${this.#path} cannot be read (${why}): continuing with the configured coordinator`);
      return null;
    }
  }
}

/** Returns the configuration as if it named the coordinator at this address. */
export function configuredFor<Config extends AddressesConfig>(config: Config, { url, ca }: Address): Config {
  return url === addressOf(new URL(config.coordinator)) ? config : { ...config, coordinator: url, ca: ca ?? undefined };
}
