/**
 * Resolves host names. Each name has at most one lookup in flight. Its last good result is kept, and used while a
 * lookup hangs or fails. Connections are still made by name, so certificates are verified against the name and never
 * against an address.
 *
 * Each lookup runs in a separate process. Node's own lookups share four threads, and one that gets no response blocks
 * its thread for ten seconds or more, whatever the caller's timeout. If the lookup of the coordinator's name hung, four
 * polls would block all threads, and no peer or server could be resolved, even from /etc/hosts. The agent would also
 * have to wait for those threads before it could exit.
 *
 * An agent that starts while the name service hangs knows no address yet. The server's own connections, and the
 * question to an old primary's server, use the system's resolver. Spec: NET-4
 */
import { lookup as askOnThread } from "node:dns/promises";
import { isIP, type LookupFunction } from "node:net";
import { pause } from "./wait.ts";
import { runQuick } from "./programs.ts";

export interface Address {
  address: string;
  family: number;
}

/** Queries the system's resolver. Rejects with its error, or when `signal` is aborted. */
export type ResolveName = (name: string, signal: AbortSignal) => Promise<Address[]>;

export interface NameServiceOptions {
  resolveName: ResolveName;
  /** A monotonic clock, in ms. */
  nowMs: () => number;
  /**
   * Called when a lookup has failed and the name's last address is used instead. Called once per outage of that name.
   */
  onFailure: (name: string, address: string, why: string) => void;
}

/** After a result or a failure, no new lookup starts for this long. */
const FRESH_MS = 1_000;
/** How long to wait for a new result if there is an earlier one, counted from the start of the lookup. */
const REFRESH_WAIT_MS = 100;
/** Longer than a resolver takes to skip one or two servers that are down. */
const LOOKUP_TIMEOUT_MS = 15_000;
/** The exit status of getent for a name that is unknown or cannot be resolved. */
const NOT_FOUND = 2;

interface NameCacheEntry {
  /** The last result, which is empty before the first. */
  addresses: Address[];
  /** When the last lookup began, and when it settled. */
  startedMs: number;
  settledMs: number;
  pending: Promise<Address[]> | null;
  isFailing: boolean;
}

export class NameService {
  readonly #options: NameServiceOptions;
  readonly #cache = new Map<string, NameCacheEntry>();
  readonly #closing = new AbortController();

  constructor(options: NameServiceOptions) {
    this.#options = options;
  }

  /** Replaces Node's own lookup wherever a connection is made. */
  readonly lookup: LookupFunction = (name, options, callback) => void this.#handleLookup(name, options, callback);

  /**
   * Returns at least one address. Rejects with the system's error if the name has never been resolved. Settles within
   * 15 s. Spec: NET-4
   */
  async resolve(name: string): Promise<Address[]> {
    const entry = this.#getEntry(name);
    const { addresses } = entry;
    const nowMs = this.#options.nowMs();
    if (addresses.length > 0 && nowMs - entry.settledMs < FRESH_MS) return addresses;
    const asking = (entry.pending ??= this.#refresh(name, entry));
    if (addresses.length === 0) return asking;
    const leftMs = entry.startedMs + REFRESH_WAIT_MS - nowMs;
    return leftMs > 0 ? Promise.race([asking, pause(leftMs, { ref: false }).then(() => addresses)]) : addresses;
  }

  /** Aborts the lookups that are in flight. */
  close(): void {
    this.#closing.abort();
  }

  async #handleLookup(...[name, { all, family }, callback]: Parameters<LookupFunction>): Promise<void> {
    let addresses: Address[];
    try {
      addresses = await this.resolve(name);
    } catch (error) {
      return callback(error as NodeJS.ErrnoException, "");
    }
    const wanted = family === 4 || family === "IPv4" ? 4 : family === 6 || family === "IPv6" ? 6 : 0;
    const matching = addresses.filter((address) => wanted === 0 || address.family === wanted);
    const [first] = matching;
    if (!first) callback(notFound(name), "");
    else if (all === true) callback(null, matching);
    else callback(null, first.address, first.family);
  }

  #getEntry(name: string): NameCacheEntry {
    const before = this.#cache.get(name);
    if (before) return before;
    const entry = { addresses: [], startedMs: 0, settledMs: 0, pending: null, isFailing: false };
    this.#cache.set(name, entry);
    return entry;
  }

  /** Only rejects if there is no earlier result. */
  async #refresh(name: string, entry: NameCacheEntry): Promise<Address[]> {
    const { resolveName, nowMs, onFailure } = this.#options;
    entry.startedMs = nowMs();
    try {
      const signal = AbortSignal.any([this.#closing.signal, AbortSignal.timeout(LOOKUP_TIMEOUT_MS)]);
      const addresses = await resolveName(name, signal);
      if (addresses.length === 0) throw notFound(name);
      entry.addresses = addresses;
      entry.isFailing = false;
    } catch (error) {
      if (entry.addresses.length === 0) throw error;
      if (!entry.isFailing)
        onFailure(name, entry.addresses[0]?.address ?? "", (error as NodeJS.ErrnoException).code ?? String(error));
      entry.isFailing = true;
    } finally {
      entry.settledMs = nowMs();
      entry.pending = null;
    }
    return entry.addresses;
  }
}

/** Creates a name service that uses the system's resolver, and logs outages. */
export function makeSystemNameService(log: { warn: (fields: object, message: string) => void }): NameService {
  const onFailure = (name: string, address: string, why: string) =>
    log.warn({ name, address, why }, "the name service does not answer: continuing with the last address of this name");
  return new NameService({ resolveName: resolveWithGetent, nowMs: () => performance.now(), onFailure });
}

/** Resolves a name through the system's configured sources, such as its files and name servers. */
export async function resolveWithGetent(name: string, signal: AbortSignal): Promise<Address[]> {
  const end = await runQuick({ file: "getent", args: ["ahosts", "--", name] }, { timeoutMs: Infinity, signal });
  if (end.ok) return parseAddresses(end.stdout);
  if (signal.aborted) throw Object.assign(new Error(`the lookup of ${name} timed out`), { code: "ETIMEDOUT" });
  if (end.status === NOT_FOUND) throw notFound(name);
  // This system has no getent.
  if (end.how.includes("ENOENT")) return askOnThread(name, { all: true });
  throw new Error(`getent: ${end.how}`);
}

/** getent prints each address once for each socket type. */
function parseAddresses(text: string): Address[] {
  const addresses = new Set(text.split("\n").map((line) => line.split(/\s/, 1)[0] ?? ""));
  return [...addresses].flatMap((address) => (isIP(address) === 0 ? [] : [{ address, family: isIP(address) }]));
}

function notFound(name: string): Error {
  return Object.assign(new Error(`${name} cannot be resolved`), { code: "ENOTFOUND" });
}
