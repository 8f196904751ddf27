/**
 * What a host knows about the keys of the members' servers. It learns them from the coordinator's replies, and from the
 * members' agents when a server shows another key. They are stored, so that a restart needs neither. Spec: TLS-5
 */
import { join } from "node:path";
import type { Endpoint, MemberKey, ServerKey } from "#shared/domain/messages.ts";
import { readOrEmpty } from "#shared/io/read-file.ts";
import { writeDurably } from "../os/files.ts";
import { readJson } from "../os/json.ts";
import { type Chain, computeServerKey, verifyServer } from "./server-key.ts";
import { MAX_MEMBER_KEYS } from "#shared/domain/wire/limits.ts";
import { zMemberKeys } from "#shared/domain/wire/reply.ts";

const FILE = "server-keys.json";

/** What the agent's own logins have shown of a server whose key is verified. */
export interface Sighting {
  chain: Chain;
  /** For each kind of login, whether the server proves with the password that the key is its own. */
  bindings: Map<string, boolean>;
}

/** Verifies the connections to one server. */
export interface KeyGuard {
  hasTls: () => boolean;
  /** Rejects if the server is not the member's. */
  verify: (chain: Chain) => Promise<void>;
  recordBinding: (kind: string, isBound: boolean) => void;
}

export class KnownKeys {
  static readonly #byDirectory = new Map<string, KnownKeys>();

  /** Asks a member's agent for its key. Resolves with undefined if that agent reports none. */
  ask: (member: string) => Promise<ServerKey | undefined> = () => Promise.reject(new Error("no agent can be asked"));
  /** Looks at this host's server now. The engine sets it. */
  readOwn: () => Promise<Chain> = () => Promise.reject(new Error("the server has not been seen"));
  onOwnChange: () => void = () => {};
  #own: ServerKey | undefined;
  #all: readonly MemberKey[];
  readonly #path: string;
  /** What the coordinator last said of each member. It can be older than what that member's agent has said. */
  readonly #replied = new Map<string, string>();
  readonly #questions = new Map<string, Promise<ServerKey | undefined>>();
  readonly #sightings = new Map<string, Sighting & Pick<ServerKey, "hash">>();

  private constructor(stateDirectory: string) {
    this.#path = join(stateDirectory, FILE);
    this.#all = readJson(readOrEmpty(this.#path), zMemberKeys) ?? [];
  }

  /** All parts of a process share one instance. */
  static of(stateDirectory: string): KnownKeys {
    return KnownKeys.#byDirectory.getOrInsertComputed(stateDirectory, () => new KnownKeys(stateDirectory));
  }

  /** The list is replaced when it changes. */
  get all(): readonly MemberKey[] {
    return this.#all;
  }

  /** The key of this host's server, once that has been seen. */
  get own(): ServerKey | undefined {
    return this.#own;
  }

  recordOwn(chain: Chain): ServerKey {
    const [before, key] = [this.#own, computeServerKey(chain)];
    this.#own = key;
    if (key.hash !== (before?.hash ?? null)) this.onOwnChange();
    return key;
  }

  learn(replied: readonly MemberKey[]): void {
    for (const key of replied) {
      if (this.#replied.get(key.member) !== JSON.stringify(key)) this.#replace(key.member, key);
      this.#replied.set(key.member, JSON.stringify(key));
    }
  }

  find({ host, port }: Endpoint): MemberKey | undefined {
    return this.#all.find((each) => each.host === host && each.port === port);
  }

  /** Returns undefined until a connection has shown the present key. */
  findSighting(server: Endpoint): Sighting | undefined {
    const known = this.find(server);
    const sighting = known && this.#sightings.get(known.member);
    return sighting?.hash === known?.hash ? sighting : undefined;
  }

  guard(server: Endpoint): KeyGuard {
    return {
      hasTls: () => !!this.find(server)?.hash,
      verify: async (chain) => {
        const known = this.find(server);
        if (!known) return;
        await verifyServer(chain, known, () => this.refresh(known.member));
        const bindings = this.findSighting(server)?.bindings ?? new Map<string, boolean>();
        this.#sightings.set(known.member, { hash: computeServerKey(chain).hash, chain, bindings });
      },
      recordBinding: (kind, hasProof) => this.findSighting(server)?.bindings.set(kind, hasProof),
    };
  }

  /** Asks the member's agent, and keeps the answer. Callers that come meanwhile share the question. */
  refresh(member: string): Promise<ServerKey | undefined> {
    const ask = async (): Promise<ServerKey | undefined> => {
      const key = await this.ask(member);
      const known = this.#all.find((each) => each.member === member);
      if (known) this.#replace(member, key && { ...known, ...key });
      return key;
    };
    return this.#questions.getOrInsertComputed(member, () => ask().finally(() => this.#questions.delete(member)));
  }

  #replace(member: string, key: MemberKey | undefined): void {
    if (this.#all.some((each) => JSON.stringify(each) === JSON.stringify(key))) return;
    // A member that has been removed may have had the same address. Otherwise its key stays until the list is full.
    const former = key && this.find(key);
    this.#all = [...this.#all.filter((each) => each.member !== member && each !== former), ...(key ? [key] : [])].slice(
      -MAX_MEMBER_KEYS,
    );
    try {
      writeDurably(this.#path, `${JSON.stringify(this.#all)}\n`);
    } catch {
      // A full disk must not stop replication. The keys apply in memory, and the next reply brings them again.
    }
  }
}

/** Whether every kind of login has shown that the server proves its key with the password. */
export function isBound({ bindings }: Sighting): boolean {
  return bindings.values().every(Boolean);
}
