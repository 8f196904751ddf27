/**
 * The coordinators that this agent knows: the configured one, and those named in signed replies. They are stored on
 * disk, because the configured one may be gone at the next start.
 *
 * The file does not decide whom to obey. A coordinator that takes over gets a higher "installation number", and members
 * obey the highest (ONE-2).
 */
import { join } from "node:path";
import * as z from "zod";
import { readIfExists } from "#shared/io/read-file.ts";
import { formatBaseUrl, isSafeReferral } from "#shared/net/http-target.ts";
import type { AgentConfig } from "../../config/config.ts";
import { writeDurably } from "../../os/files.ts";
import { applyCaRotation } from "#shared/net/certificates.ts";
import type { CoordinatorAddress, Coordinators } from "#shared/domain/messages.ts";
import { zAddress, zCoordinators } from "#shared/domain/wire/common.ts";

const zKnown = z.strictObject({
  format: z.literal(1),
  /** The value of `coordinator` in agent.toml. If the operator changes that, the rest of this file is ignored. */
  configured: z.string(),
  /** The coordinator that replied last. */
  current: zAddress,
  named: zCoordinators.nullable(),
});
type KnownCoordinators = z.infer<typeof zKnown>;

export type AddressesConfig = Pick<AgentConfig, "coordinator" | "ca" | "state_directory"> &
  Partial<Pick<AgentConfig, "rotated">>;

export class Addresses {
  readonly #path: string;
  readonly #config: AddressesConfig;
  readonly #configuredUrl: string;
  readonly #onProblem: (message: string) => void;
  #known: KnownCoordinators;
  #stored: KnownCoordinators;
  /**
   * An address to which a coordinator has referred this agent in an error response. Those responses are unsigned, so
   * the address is stored only after a reply has come from it.
   */
  #referred: CoordinatorAddress | null = null;
  #all: readonly CoordinatorAddress[] | null = null;

  constructor(config: AddressesConfig, onProblem: (message: string) => void = () => {}) {
    this.#path = join(config.state_directory, "coordinators.json");
    this.#config = config;
    this.#configuredUrl = formatBaseUrl(new URL(config.coordinator));
    this.#onProblem = onProblem;
    const [stored, configured] = [this.#read(), this.#configured.url];
    const first = { format: 1, configured, current: this.#configured, named: null } as const;
    this.#known = this.#stored = stored?.configured === configured ? stored : first;
  }

  get #configured(): CoordinatorAddress {
    return { url: this.#configuredUrl, ca: this.#config.ca ?? null };
  }

  /** Drops the cached address list, after a rotation of secrets has changed the token or the CA. */
  renew(): void {
    this.#all = null;
  }

  get current(): CoordinatorAddress {
    return this.#trusted(this.#known.current);
  }

  /** The coordinator and its standby, or an empty list if there is no standby. */
  get pair(): CoordinatorAddress[] {
    const addresses = this.#known.named?.addresses ?? [];
    return addresses.length > 1 ? addresses.map((address) => this.#trusted(address)) : [];
  }

  /** All known addresses, the current one first. Returns the same array until an address changes. */
  get all(): readonly CoordinatorAddress[] {
    return (this.#all ??= this.#list());
  }

  /** The id of the coordinator list that is stored on disk. */
  get id(): number | undefined {
    return this.#stored.named?.id;
  }

  refer(address: CoordinatorAddress): void {
    if (this.all.some(({ url }) => url === address.url) || !this.#isAllowed(address)) return;
    this.#referred = address;
    this.#all = null;
  }

  /**
   * Records that `current` has replied, along with the coordinators that its reply named, if any. Never throws.
   * Spec: STANDBY-4
   */
  learn(current: CoordinatorAddress, named: Coordinators | undefined): void {
    const hasNewList = named?.addresses.every((address) => this.#isAllowed(address)) === true;
    const isSame = !hasNewList && current.url === this.#known.current.url;
    if (!isSame || this.#referred) this.#all = null;
    this.#referred = null;
    if (isSame) return;
    this.#known = { ...this.#known, current, ...(hasNewList && { named }) };
    try {
      writeDurably(this.#path, `${JSON.stringify(this.#known)}\n`);
      this.#stored = this.#known;
    } catch (error) {
      this.#onProblem(
        `${this.#path} cannot be written (${(error as NodeJS.ErrnoException).code}): make its directory writable`,
      );
    }
  }

  #list(): CoordinatorAddress[] {
    const all = [
      this.current,
      ...this.pair,
      this.#configured,
      ...(this.#referred ? [this.#trusted(this.#referred)] : []),
    ];
    return all.filter(({ url }, index) => all.findIndex((other) => other.url === url) === index);
  }

  /** Returns the address with the CA to trust for it. The configured address always uses `ca_file`. */
  #trusted(address: CoordinatorAddress): CoordinatorAddress {
    if (address.url === this.#configuredUrl) return this.#configured;
    const trust = this.#config.rotated?.trust;
    return trust && address.ca !== null ? { ...address, ca: applyCaRotation(address.ca, trust) } : address;
  }

  #isAllowed({ url }: CoordinatorAddress): boolean {
    if (isSafeReferral(this.#configured.url, url)) return true;
    this.#onProblem(`the coordinator at ${url} is not polled, because it has no TLS: set it up with --tls`);
    return false;
  }

  #read(): KnownCoordinators | null {
    try {
      const text = readIfExists(this.#path);
      return text === null ? null : zKnown.parse(JSON.parse(text));
    } catch (error) {
      const why = (error as NodeJS.ErrnoException).code ?? "damaged or of another format";
      this.#onProblem(`${this.#path} cannot be read (${why}): continuing with the configured coordinator`);
      return null;
    }
  }
}

/** Returns the configuration as if it named the coordinator at this address. */
export function configuredFor<Config extends AddressesConfig>(config: Config, { url, ca }: CoordinatorAddress): Config {
  return url === formatBaseUrl(new URL(config.coordinator))
    ? config
    : { ...config, coordinator: url, ca: ca ?? undefined };
}
