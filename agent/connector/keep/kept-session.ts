/** The extra state of a client connection under `keep_sessions`: its keeper and the progress of its move. */
import { once } from "node:events";
import type { CutReason } from "#shared/domain/kept-sessions.ts";
import type { SessionEnds } from "../protocol/wire-protocol.ts";
import type { Destination } from "#shared/core/connector/route-rules.ts";
import { Channel, ChannelClosed, type Link } from "./channel.ts";
import { AccountLimited, CannotMove, ServerUnavailable } from "./errors.ts";
import type { CatalogOutcome, CatalogPurpose, Keeper } from "./keeper.ts";
import type { Moves } from "./moves.ts";
import { beginLogin } from "./login-limits.ts";
import { SnapshotSchedule } from "./snapshots.ts";
import { setAwakeTimeout } from "../../os/awake-clock.ts";

/**
 * The timeout for the connector's own exchanges with a server. A client's login is limited by the server's timeout
 * instead.
 */
const EXCHANGE_TIMEOUT_MS = 10_000;
/**
 * Reading a catalog may take longer, because no client waits for it. So may a snapshot, because its timeout ends a
 * session whose server may only have paused.
 */
const BACKGROUND_TIMEOUT_MS = 120_000;

/** A snapshot sends no further query once a request has waited this long. It then has only to clean up. Spec: KEEP-9 */
const MAX_REQUEST_WAIT_MS = 40;
const LOGOUT_TIMEOUT_MS = 1_000;

export type ExchangePurpose = "login" | "save" | "snapshot" | "restore" | "catalog";

const MAX_BYTES: Record<ExchangePurpose, number> = {
  login: 262_144,
  save: 67_108_864,
  snapshot: 67_108_864,
  restore: 67_108_864,
  catalog: 67_108_864,
};

export class KeptSession {
  readonly keeper: Keeper;
  readonly moves: Moves;
  /**
   * Why the session can never move, so that its traffic only passes through. It is null after a login that the
   * connector can repeat.
   */
  passthroughReason: CutReason | null = "not-supported";
  /** Why the session did not move in the current switch. */
  stayReason: CutReason | null = null;
  /**
   * Set between the save and the restore: the server that the session left, or a successor that has all commits of that
   * server.
   */
  from: Destination | null = null;
  /** Set while the session waits for a failover, because it has lost its server without being saved. */
  orphan: { server: Destination; sinceMs: number; why: string } | null = null;
  readonly snapshots: SnapshotSchedule;
  /** Whether the connection to any of the session's servers was encrypted. */
  wasEncrypted = false;
  /** When the session last had traffic. */
  lastTrafficMs = 0;
  /** Since when a request has been waiting for the current snapshot, by `performance.now()`. */
  requestedMs = Infinity;
  /** Bytes to send to the client when relaying resumes. */
  #pendingForClient: Buffer[] = [];
  #isCut = false;
  readonly #now: () => number;

  constructor(moves: Moves, ends: SessionEnds, now: () => number) {
    this.moves = moves;
    this.#now = now;
    this.snapshots = new SnapshotSchedule(now());
    this.keeper = moves.protocol.keeper({ ...ends, onCutLater: (reason, why) => moves.cutLater(reason, why) });
  }

  /** Whether the connector should still try to save this session. */
  get mayLeave(): boolean {
    return this.passthroughReason === null && this.stayReason === null;
  }

  /** Why the session cannot move, as far as its login and its traffic have shown. */
  get blocker(): CutReason | null {
    return this.passthroughReason ?? this.keeper.blocker;
  }

  /** Why the session would not survive a failover even if it were idle, or null if no reason is known. Spec: KEEP-8 */
  get failoverBlocker(): CutReason | null {
    return this.blocker ?? this.snapshotBlocker;
  }

  get snapshotBlocker(): CutReason | null {
    const { keeper, moves } = this;
    const blocker = keeper.snapshotBlocker;
    if (blocker !== "not-saved" || keeper.mayTakeSnapshot) return blocker;
    return moves.ownLogins.found.get(keeper.catalogKey) === "refusal" ? "no-login" : blocker;
  }

  /**
   * Runs the keeper's login, save, snapshot or restore. For a save, the caller must hold a slot of `moves.saves`, which is
   * released here. Rejects if the keeper does.
   */
  async run({ purpose, client, server }: KeeperExchange): Promise<"saved" | "continues"> {
    if (client)
      this.passthroughReason = await this.moves.ownLogins.runClientLogin(() => this.keeper.login(client, server));
    else if (purpose === "restore") this.#pendingForClient.push(await this.keeper.restore(server));
    else if (purpose === "snapshot") await this.#takeSnapshot(server);
    else {
      const { stayReason, toClient } = await this.keeper.save(server).finally(() => this.moves.saves.release());
      this.#pendingForClient.push(toClient);
      this.stayReason = stayReason;
      if (stayReason === null) return "saved";
    }
    this.wasEncrypted ||= server.isEncrypted;
    return "continues";
  }

  async #takeSnapshot(server: Channel): Promise<void> {
    this.requestedMs = Infinity;
    const { stayReason, toClient } = await this.keeper.takeSnapshot(server, () => {
      if (performance.now() - this.requestedMs > MAX_REQUEST_WAIT_MS) throw new CannotMove("not-saved");
    });
    this.#pendingForClient.push(toClient);
    // Giving way is no failure: the snapshot may well succeed when the session is idle.
    const hasGivenWay = performance.now() - this.requestedMs > MAX_REQUEST_WAIT_MS;
    this.snapshots.recordAttempt(this.#now(), stayReason !== null && !hasGivenWay);
  }

  /**
   * Reads the catalog over a new connection to the session's server, and then closes that connection. Never rejects.
   */
  async readCatalog(
    connection: Pick<KeeperExchangeOptions, "destination" | "server" | "mayPass">,
    { signal, purpose }: { signal: AbortSignal; purpose: CatalogPurpose },
  ): Promise<CatalogOutcome> {
    const [{ moves, wasEncrypted }, key] = [this, this.keeper.catalogKey];
    const exchange = new KeeperExchange({
      ...connection,
      purpose: "catalog",
      client: null,
      moves,
      wasEncrypted,
      onServerData: () => {},
    });
    const interrupt = (): void => exchange.interrupt("the preparation is over");
    signal.addEventListener("abort", interrupt);
    const reading = signal.aborted ? null : this.keeper.readCatalog(exchange.server, purpose);
    const onFailure = (error: unknown): CatalogOutcome => {
      if (error instanceof ChannelClosed || error instanceof ServerUnavailable) return "interrupted";
      const why = `the connector's own login or query as '${this.keeper.user}' was refused: ${error instanceof Error ? error.message : String(error)}`;
      moves.logFailure({ step: "catalog", member: connection.destination.target.member, why });
      moves.ownLogins.found.set(key, "refusal");
      return error instanceof AccountLimited ? "limited" : "refused";
    };
    const onRead = ({ hasLimit }: { hasLimit: boolean }): CatalogOutcome => {
      moves.ownLogins.found.set(key, hasLimit ? "limit" : "no-limit");
      return "read";
    };
    const outcome = (await reading?.then(onRead, onFailure)) ?? "interrupted";
    signal.removeEventListener("abort", interrupt);
    exchange.end();
    // The connection counts against the account's limit until the server has closed it.
    const { stream } = exchange.server.link;
    const closing = { signal: AbortSignal.any([signal, AbortSignal.timeout(LOGOUT_TIMEOUT_MS)]) };
    if (!stream.closed) await once(stream.end().resume(), "close", closing).catch(() => stream.destroy());
    return outcome;
  }

  /**
   * Called when relaying resumes. Returns the bytes to send to the client first. A restored session is counted as moved
   * if `isCounted` is true. That is false if the session has merely returned to the server that a switch is about to
   * leave.
   */
  resume(isCounted: boolean): Buffer {
    if (this.from !== null && isCounted) this.moves.count("moved");
    this.from = this.orphan = null;
    return Buffer.concat(this.#pendingForClient.splice(0));
  }

  /** With `endedMs`, the session has ended with its server, and counts only if a failover follows. */
  countCut(reason: CutReason = this.stayReason ?? this.blocker ?? "busy", endedMs: number | null = null): void {
    if (!this.#isCut && endedMs === null) this.moves.count(reason);
    if (!this.#isCut && endedMs !== null) this.moves.ended.add(reason, endedMs);
    this.#isCut = true;
    this.from = this.orphan = null;
    this.stayReason = reason;
  }

  close(): void {
    this.keeper.close();
    this.moves.changed();
  }
}

export interface KeeperExchangeOptions {
  purpose: ExchangePurpose;
  destination: Destination;
  server: { link: Link; first: Buffer };
  /** Set for a login only. */
  client: { link: Link; first: Buffer; isLocal: boolean; onLink: (link: Link) => void } | null;
  wasEncrypted: boolean;
  moves: Moves;
  mayPass: () => boolean;
  /** Called whenever the server sends data. */
  onServerData: () => void;
}

/** The channels that a keeper uses for one login, save, snapshot, restore or catalog read. */
export class KeeperExchange {
  readonly purpose: ExchangePurpose;
  readonly server: Channel;
  readonly client: Channel | null;
  readonly #cancelTimeout: (() => void) | undefined;
  readonly #endLogin: (() => void) | undefined;

  constructor({
    purpose,
    destination,
    server,
    client,
    wasEncrypted,
    moves,
    mayPass,
    onServerData,
  }: KeeperExchangeOptions) {
    const common = { target: destination.target, tls: moves.tls, mayPass, maxBytes: MAX_BYTES[purpose] };
    this.purpose = purpose;
    this.server = new Channel({
      ...common,
      ...server,
      isFallback: destination.isFallback === true,
      wasEncrypted: () => wasEncrypted || this.client?.isEncrypted === true,
      onData: onServerData,
      onEnd: () => this.interrupt("closed"),
    });
    this.client =
      client &&
      new Channel({
        ...common,
        ...client,
        clientTls: moves.clientTls,
        // A client that closes its side before the login is complete has given up.
        onEnd: () => this.client?.link.stream.destroy(),
      });
    if (this.client?.endsTls) this.#endLogin = beginLogin(() => this.client?.link.stream.destroy());
    const timeoutMs = purpose === "catalog" || purpose === "snapshot" ? BACKGROUND_TIMEOUT_MS : EXCHANGE_TIMEOUT_MS;
    if (!client) this.#cancelTimeout = setAwakeTimeout(timeoutMs, () => this.interrupt(`no answer in ${timeoutMs} ms`));
  }

  /** Whether the exchange runs in the client's established session. */
  get isInSession(): boolean {
    return this.purpose === "save" || this.purpose === "snapshot";
  }

  wake(): void {
    this.server.wake();
    this.client?.wake();
  }

  interrupt(why: string): void {
    this.server.interrupt(why);
    this.client?.interrupt(why);
  }

  /** Releases the sockets and returns their unread bytes. `fromClient` is null if the client took no part. */
  end(): { fromServer: Buffer; fromClient: Buffer | null } {
    this.#cancelTimeout?.();
    this.#endLogin?.();
    return { fromServer: this.server.release(), fromClient: this.client?.release() ?? null };
  }
}
