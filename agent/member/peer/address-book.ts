/**
 * The peers that this agent can reach, on disk. Without this file an agent that restarts while the coordinator is away
 * knows no peers, and a primary without its peers' promises stops when its lease ends.
 *
 * This file decides nothing. Whom a primary must ask is its electorate, which is in its state file, and a peer's
 * answer counts only with a MAC over the question. So an old address costs one question. A damaged or missing file is
 * ignored, and written again with the next reply.
 */
import { join } from "node:path";
import * as z from "zod";
import type { Peer } from "#shared/domain/messages.ts";
import { readIfExists } from "#shared/io/read-file.ts";
import { zEndpoint, zName } from "#shared/protocol/wire.ts";
import { writeDurably } from "../../os/files.ts";

/** Beyond this number, the oldest hosts that no reply names any more are dropped. */
const MAX_PEERS = 256;

const zPort = z.int().min(1).max(65_535);
const zBook = z.strictObject({
  format: z.literal(1),
  /** The key with which the dataservice's agents authenticate each other. */
  key: z.string().min(1).max(128),
  /** The port on which this agent listened: the others look for it there. */
  port: zPort.nullable(),
  /** Those that the newest reply names come first. */
  peers: z.array(z.strictObject({ host: zName, endpoint: zEndpoint })).max(MAX_PEERS),
  /** The member that the newest route for writers named. */
  writers: zName.nullable(),
});

export type Acquaintance = Omit<z.infer<typeof zBook>, "format">;

/** Stores what the peer channel has learnt. */
export interface AddressBookPort {
  read: () => Acquaintance | null;
  keep: (known: Acquaintance) => void;
}

export class AddressBook implements AddressBookPort {
  readonly #path: string;
  readonly #onTrouble: (complaint: string) => void;
  #kept = "";

  constructor(stateDirectory: string, onTrouble: (complaint: string) => void) {
    this.#path = join(stateDirectory, "peers.json");
    this.#onTrouble = onTrouble;
  }

  /** What was stored; null if there is nothing, or if it cannot be used, which is reported. Never throws. */
  read(): Acquaintance | null {
    try {
      const text = readIfExists(this.#path);
      if (text === null) return null;
      const { format: _, ...known } = zBook.parse(JSON.parse(text));
      this.#kept = textOf(known);
      return known;
    } catch (error) {
      const why = (error as NodeJS.ErrnoException).code ?? "damaged or of another format";
      this.#onTrouble(`${this.#path} cannot be read (${why}): continuing without until the coordinator answers`);
      return null;
    }
  }

  /**
   * Stores what has changed, whole and durably. What cannot be written is reported and counts in memory. Never throws.
   * Spec: NET-3
   */
  keep(known: Acquaintance): void {
    const text = textOf(known);
    if (text === this.#kept) return;
    // A failed write is not repeated before something changes: only a restart in an outage depends on it.
    this.#kept = text;
    try {
      writeDurably(this.#path, text);
    } catch (error) {
      const { code } = error as NodeJS.ErrnoException;
      this.#onTrouble(`${this.#path} cannot be written (${code ?? String(error)}): make its directory writable`);
    }
  }
}

function textOf(known: Acquaintance): string {
  return `${JSON.stringify({ format: 1, ...known })}\n`;
}

/** The peers that a reply names, and after them all that were known before. */
export function withNewest(named: readonly Peer[], known: readonly Peer[]): Peer[] {
  const newest = new Set(named.map(({ host }) => host));
  return [...named, ...known.filter(({ host }) => !newest.has(host))].slice(0, MAX_PEERS);
}
