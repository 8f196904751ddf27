/**
 * Resolves host names. Each name has at most one lookup in flight. Its last good result is kept, and used while a
 * lookup hangs or fails. Connections are still made by name, so certificates are verified against the name and never
 * against an address.
 *
 * Each lookup runs in a separate process. Node's own lookups share four threads, and one that gets no response blocks
 * its thread for ten seconds or more, whatever the caller's timeout. Four polls of a coordinator whose DNS hangs would
 * starve the lookups of every peer and server, even for names in /etc/hosts. A process also waits for those threads
 * before it can exit.
 */
import { lookup as askOnThread } from "node:dns/promises";
import { isIP, type LookupFunction } from "node:net";
import { pause } from "./wait.ts";
import { askProgram } from "./programs.ts";

export interface Address {
  address: string;
  family: number;
}

/** Queries the system's resolver. Rejects with its error, or when `signal` is aborted. */
export type Ask = (name: string, signal: AbortSignal) => Promise<Address[]>;

export interface NameServiceOptions {
  ask: Ask;
  /** A monotonic clock, in ms. */
  nowMs: () => number;
  /**
   * Called when a lookup has failed and the name's last address is used instead. Called once per outage of that name.
   */
  onTrouble: (name: string, address: string, why: string) => void;
}

/** After a result or a failure, no new lookup starts for this long. */
const FRESH_MS = 1_000;
/** How long to wait for a new result if there is an earlier one, counted from the start of the lookup. */
const TIMEOUT_MS = 100;
/** Longer than a resolver takes to skip one or two servers that are down. */
const LONGEST_MS = 15_000;
/** The exit status of getent for a name that is unknown or cannot be resolved. */
const NOT_FOUND = 2;

interface Known {
  /** The last result, which is empty before the first. */
  addresses: Address[];
  /** When the last lookup began, and when it settled. */
  askedMs: number;
  settledMs: number;
  asking: Promise<Address[]> | null;
  isInTrouble: boolean;
}

export class NameService {
  readonly #options: NameServiceOptions;
  readonly #known = new Map<string, Known>();
  readonly #closing = new AbortController();

  constructor(options: NameServiceOptions) {
    this.#options = options;
  }

  /** Replaces Node's own lookup wherever a connection is made. */
  readonly lookup: LookupFunction = (name, options, callback) => void this.#answer(name, options, callback);

  /**
   * Returns at least one address. Rejects with the system's error if the name has never been resolved. Settles within
   * 15 s. Spec: NET-4
   */
  async resolve(name: string): Promise<Address[]> {
    const known = this.#entryOf(name);
    const { addresses } = known;
    const nowMs = this.#options.nowMs();
    if (addresses.length > 0 && nowMs - known.settledMs < FRESH_MS) return addresses;
    const asking = (known.asking ??= this.#askFor(name, known));
    if (addresses.length === 0) return asking;
    const leftMs = known.askedMs + TIMEOUT_MS - nowMs;
    return leftMs > 0 ? Promise.race([asking, pause(leftMs, { ref: false }).then(() => addresses)]) : addresses;
  }

  /** Aborts the lookups that are in flight. */
  close(): void {
    this.#closing.abort();
  }

  async #answer(...[name, { all, family }, callback]: Parameters<LookupFunction>): Promise<void> {
    let addresses: Address[];
    try {
      addresses = await this.resolve(name);
    } catch (error) {
      return callback(error as NodeJS.ErrnoException, "");
    }
    const wanted = family === 4 || family === "IPv4" ? 4 : family === 6 || family === "IPv6" ? 6 : 0;
    const fitting = addresses.filter((address) => wanted === 0 || address.family === wanted);
    const [first] = fitting;
    if (!first) callback(notFound(name), "");
    else if (all === true) callback(null, fitting);
    else callback(null, first.address, first.family);
  }

  #entryOf(name: string): Known {
    const before = this.#known.get(name);
    if (before) return before;
    const entry = { addresses: [], askedMs: 0, settledMs: 0, asking: null, isInTrouble: false };
    this.#known.set(name, entry);
    return entry;
  }

  /** Only rejects if there is no earlier result. */
  async #askFor(name: string, known: Known): Promise<Address[]> {
    const { ask, nowMs, onTrouble } = this.#options;
    known.askedMs = nowMs();
    try {
      const signal = AbortSignal.any([this.#closing.signal, AbortSignal.timeout(LONGEST_MS)]);
      const answer = await ask(name, signal);
      if (answer.length === 0) throw notFound(name);
      known.addresses = answer;
      known.isInTrouble = false;
    } catch (error) {
      if (known.addresses.length === 0) throw error;
      if (!known.isInTrouble)
        onTrouble(name, known.addresses[0]?.address ?? "", (error as NodeJS.ErrnoException).code ?? String(error));
      known.isInTrouble = true;
    } finally {
      known.settledMs = nowMs();
      known.asking = null;
    }
    return known.addresses;
  }
}

/** Creates a name service that uses the system's resolver, and logs outages. */
export function systemNames(log: { warn: (fields: object, message: string) => void }): NameService {
  const onTrouble = (name: string, address: string, why: string) =>
    log.warn({ name, address, why }, "the name service does not answer: continuing with the last address of this name");
  return new NameService({ ask: askSystem, nowMs: () => performance.now(), onTrouble });
}

/** Resolves a name through the system's configured sources, such as its files and name servers. */
export async function askSystem(name: string, signal: AbortSignal): Promise<Address[]> {
  const end = await askProgram({ file: "getent", args: ["ahosts", "--", name] }, { timeoutMs: Infinity, signal });
  if (end.ok) return addressesIn(end.stdout);
  if (signal.aborted) throw Object.assign(new Error(`the lookup of ${name} timed out`), { code: "ETIMEDOUT" });
  if (end.status === NOT_FOUND) throw notFound(name);
  // This system has no getent.
  if (end.how.includes("ENOENT")) return askOnThread(name, { all: true });
  throw new Error(`getent: ${end.how}`);
}

/** getent prints each address once for each socket type. */
function addressesIn(text: string): Address[] {
  const addresses = new Set(text.split("\n").map((line) => line.split(/\s/, 1)[0] ?? ""));
  return [...addresses].flatMap((address) => (isIP(address) === 0 ? [] : [{ address, family: isIP(address) }]));
}

function notFound(name: string): Error {
  return Object.assign(new Error(`${name} cannot be resolved`), { code: "ENOTFOUND" });
}
