/**
 * Stores the addresses of this agent's peers on disk. Without this file, an agent that restarts during a coordinator
 * outage knows no peers, and a primary without its peers' promises stops when its lease ends.
 *
 * Safety does not depend on this file. The list of members whose promises a primary needs is in its state file, and a
 * peer's response counts only with a MAC over the request. So a stale address costs only one failed request. A damaged
 * or missing file is ignored, and rewritten after the next reply. Spec: NET-3
 */
import { join } from "node:path";
import * as z from "zod";
import type { Peer } from "#shared/domain/messages.ts";
import { readIfExists } from "#shared/io/read-file.ts";
import { writeDurably } from "../../os/files.ts";
import { zEndpoint, zName } from "#shared/domain/wire/common.ts";
import { zRoute } from "#shared/domain/wire/connector.ts";

/** Beyond this number, the oldest hosts that replies no longer name are dropped. */
const MAX_PEERS = 256;

const zPort = z.int().min(1).max(65_535);
const zBook = z.strictObject({
  format: z.union([z.literal(1), z.literal(2)]),
  /** The key with which the dataservice's agents authenticate each other. */
  key: z.string().min(1).max(128),
  /** The port on which this agent listened, and where its peers expect it. */
  port: zPort.nullable(),
  /** The peers named in the newest reply come first. */
  peers: z.array(z.strictObject({ host: zName, endpoint: zEndpoint })).max(MAX_PEERS),
  /** The primary, according to the newest read-write route. */
  writers: zName.nullable(),
  /** The newest list of replicas for readers, on a host with a connector. */
  readers: zRoute.optional(),
});

export type AddressBookData = Omit<z.infer<typeof zBook>, "format">;

/** Stores what the peer channel has learned. */
export interface AddressBookPort {
  read: () => AddressBookData | null;
  write: (known: AddressBookData) => void;
}

export class AddressBook implements AddressBookPort {
  readonly #path: string;
  readonly #onProblem: (message: string) => void;
  #lastText = "";

  constructor(stateDirectory: string, onProblem: (message: string) => void) {
    this.#path = join(stateDirectory, "peers.json");
    this.#onProblem = onProblem;
  }

  /**
   * Returns the stored data, or null if there is none or it is unusable. An unusable file is reported. Never throws.
   */
  read(): AddressBookData | null {
    try {
      const text = readIfExists(this.#path);
      if (text === null) return null;
      const { format: _, ...known } = zBook.parse(JSON.parse(text));
      this.#lastText = serialize(known);
      return known;
    } catch (error) {
      const why = (error as NodeJS.ErrnoException).code ?? "damaged or of another format";
      this.#onProblem(`${this.#path} cannot be read (${why}): continuing without until the coordinator answers`);
      return null;
    }
  }

  /**
   * Writes the file atomically and durably if anything has changed. A failed write is reported, and the data still
   * applies in memory. Never throws. Spec: NET-3
   */
  write(known: AddressBookData): void {
    const text = serialize(known);
    if (text === this.#lastText) return;
    // A failed write is not retried until something changes, because only a restart during an outage needs the file.
    this.#lastText = text;
    try {
      writeDurably(this.#path, text);
    } catch (error) {
      const { code } = error as NodeJS.ErrnoException;
      this.#onProblem(`${this.#path} cannot be written (${code ?? String(error)}): make its directory writable`);
    }
  }
}

function serialize(known: AddressBookData): string {
  return `${JSON.stringify({ format: 2, ...known })}\n`;
}

/** Returns the peers named in a reply, followed by the other known peers. */
export function withNewest(named: readonly Peer[], known: readonly Peer[]): Peer[] {
  const newest = new Set(named.map(({ host }) => host));
  return [...named, ...known.filter(({ host }) => !newest.has(host))].slice(0, MAX_PEERS);
}
