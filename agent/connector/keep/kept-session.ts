/** What one client of a connector with `keep_sessions` has beyond others: its keeper, and how far its move has come. */
import type { CutReason } from "#shared/domain/kept-sessions.ts";
import type { SessionEnds } from "../protocol/wire-protocol.ts";
import type { Destination } from "#shared/core/connector/route-rules.ts";
import { Channel, type Link } from "./channel.ts";
import type { Keeper } from "./keeper.ts";
import type { Moves } from "./moves.ts";
import { beginLogin } from "./strangers.ts";
import { afterAwake } from "../../os/standstill.ts";

/** For the connector's own questions to a server. A client's login has the server's own timeout. */
const TALK_TIMEOUT_MS = 10_000;
/** No client waits for that. */
const CATALOG_TIMEOUT_MS = 120_000;

export type Purpose = "login" | "save" | "restore" | "catalog";

const MAX_BYTES: Record<Purpose, number> = {
  login: 262_144,
  save: 67_108_864,
  restore: 67_108_864,
  catalog: 67_108_864,
};

export class KeptSession {
  readonly keeper: Keeper;
  readonly moves: Moves;
  /** Why the session can never move; null once it has logged in as one that can. */
  passesFor: CutReason | null = "not-supported";
  /** Why it did not move in the present switch. */
  staysFor: CutReason | null = null;
  /** The server that it has left, or the heir of all its commits, until it is restored. */
  from: Destination | null = null;
  /** Whether the way to one of its servers was encrypted. */
  wasEncrypted = false;
  /** When its bytes passed last. */
  lastPassMs = 0;
  /** What the client is to be told when bytes pass again. */
  #owed: Buffer[] = [];
  #isCut = false;

  constructor(moves: Moves, ends: SessionEnds) {
    this.moves = moves;
    this.keeper = moves.protocol.keeper({ ...ends, onCutLater: (reason, why) => moves.cutLater(reason, why) });
  }

  /** Whether it is still to be asked for its state. */
  get mayLeave(): boolean {
    return this.passesFor === null && this.staysFor === null;
  }

  /** Why it cannot move, as far as its login and its traffic have shown. */
  get obstacle(): CutReason | null {
    return this.passesFor ?? this.keeper.obstacle;
  }

  /** Has the keeper do what `talk` is for. A save must have taken its turn. Rejects as the keeper does. */
  async run({ purpose, client, server }: Talk): Promise<"saved" | "continues"> {
    if (client) this.passesFor = await this.keeper.login(client, server);
    else if (purpose === "restore") this.#owed.push(await this.keeper.restore(server));
    else {
      const { staysFor, toClient } = await this.keeper.save(server).finally(() => this.moves.saves.release());
      this.#owed.push(toClient);
      this.staysFor = staysFor;
      if (staysFor === null) return "saved";
    }
    this.wasEncrypted ||= server.isEncrypted;
    return "continues";
  }

  /** Takes over a new connection to the session's server, and closes it. Never rejects. */
  async readCatalog(on: Pick<TalkOptions, "destination" | "server" | "mayPass">, signal: AbortSignal): Promise<void> {
    const { moves, wasEncrypted } = this;
    const talk = new Talk({ ...on, purpose: "catalog", client: null, moves, wasEncrypted, onAnswer: () => {} });
    const interrupt = (): void => talk.interrupt("the preparation is over");
    signal.addEventListener("abort", interrupt);
    if (!signal.aborted) await this.keeper.readCatalog(talk.server).catch(() => {});
    signal.removeEventListener("abort", interrupt);
    talk.end();
    talk.server.link.stream.destroySoon();
  }

  /** Bytes pass again. Returns those that the client gets first. A return before the hold is not counted as a move. */
  arrive(isCounted: boolean): Buffer {
    if (this.from !== null && isCounted) this.moves.count("moved");
    this.from = null;
    return Buffer.concat(this.#owed.splice(0));
  }

  countCut(reason: CutReason = this.staysFor ?? this.obstacle ?? "busy"): void {
    if (!this.#isCut) this.moves.count(reason);
    this.#isCut = true;
    this.from = null;
    this.staysFor = reason;
  }

  close(): void {
    this.keeper.close();
    this.moves.changed();
  }
}

export interface TalkOptions {
  purpose: Purpose;
  destination: Destination;
  server: { link: Link; first: Buffer };
  /** For a login. */
  client: { link: Link; first: Buffer; isLocal: boolean; onLink: (link: Link) => void } | null;
  wasEncrypted: boolean;
  moves: Moves;
  mayPass: () => boolean;
  /** The server has sent something. */
  onAnswer: () => void;
}

/** The channels of a keeper for one purpose. */
export class Talk {
  readonly purpose: Purpose;
  readonly server: Channel;
  readonly client: Channel | null;
  readonly #cancelTimeout: (() => void) | undefined;
  readonly #endLogin: (() => void) | undefined;

  constructor({ purpose, destination, server, client, wasEncrypted, moves, mayPass, onAnswer }: TalkOptions) {
    const common = { target: destination.target, tls: moves.tls, mayPass, maxBytes: MAX_BYTES[purpose] };
    this.purpose = purpose;
    this.server = new Channel({
      ...common,
      ...server,
      isFallback: destination.isFallback === true,
      wasEncrypted: () => wasEncrypted || this.client?.isEncrypted === true,
      onData: onAnswer,
      onEnd: () => this.interrupt("closed"),
    });
    this.client =
      client &&
      new Channel({
        ...common,
        ...client,
        clientTls: moves.clientTls,
        // A client that closes before it has logged in has given up.
        onEnd: () => this.client?.link.stream.destroy(),
      });
    if (this.client?.endsTls) this.#endLogin = beginLogin(() => this.client?.link.stream.destroy());
    const timeoutMs = purpose === "catalog" ? CATALOG_TIMEOUT_MS : TALK_TIMEOUT_MS;
    if (!client) this.#cancelTimeout = afterAwake(timeoutMs, () => this.interrupt(`no answer in ${timeoutMs} ms`));
  }

  wake(): void {
    this.server.wake();
    this.client?.wake();
  }

  interrupt(why: string): void {
    this.server.interrupt(why);
    this.client?.interrupt(why);
  }

  /** Gives the sockets back, with the bytes that were not read; of the client's only if it took part. */
  end(): { fromServer: Buffer; fromClient: Buffer | null } {
    this.#cancelTimeout?.();
    this.#endLogin?.();
    return { fromServer: this.server.release(), fromClient: this.client?.release() ?? null };
  }
}
