/**
 * Rotates the secrets of a dataservice's hosts. The old and the new secret are both valid until every host has
 * confirmed the new one, and the standby coordinator has a copy of it. Polls drive the rotation, so it needs no
 * console, and survives failovers and restarts. The cluster's state machine is not involved, and no decision depends on
 * it.
 *
 * A rotation has four stages:
 * - `begun`: hosts get no new secret yet. If tokens are rotated, each host's poll revokes its other, unused tokens.
 * - `offered`: hosts get their new tokens, and accept the new peer key as well as the old one.
 * - `used`: they use the new peer key, and the writable server changes the replication password. A member confirms this
 *   stage when its own server has the new password, or is stopped.
 * - `retired`: only the new peer key is accepted, and each member terminates the replication account's sessions.
 *
 * A rotation that is requested after `begun` runs after this one, and generates secrets of its own. Spec: TOKEN-7
 */
import { isDeciding } from "#shared/core/cluster/coordinators/installation.ts";
import { promisedUntil } from "#shared/core/cluster/lease/promises.ts";
import { silentSince } from "#shared/core/cluster/state/silence.ts";
import type { ClusterState } from "#shared/core/cluster/state/state.ts";
import type { Poll, PasswordOrder, SecretsOrder } from "#shared/domain/messages.ts";
import { ROTATION_STAGES } from "#shared/domain/secrets.ts";
import { isPairActive } from "#shared/domain/standby.ts";
import type { Rotation, RotationRequest } from "#shared/protocol/rotation.ts";
import { type RpcResult, refuse } from "../rpc-result.ts";
import { type Keyring, newSeed, getActiveSeed, withRotation } from "../auth/keyring.ts";
import type { Macs } from "../auth/mac.ts";
import type { StoredToken } from "../auth/token-table.ts";
import { type Caller, newToken, type RotationEvent } from "../auth/token.ts";
import type { Dataservice } from "./dataservice.ts";
import type { Store } from "./store.ts";
import { MAX_REPLACED_CAS } from "#shared/domain/wire/limits.ts";

/** The minimum silence after which a host counts as away, so that a restart of its agent does not count. */
const MIN_AWAY_MS = 10_000;
/**
 * The old token stays valid for this long, because a check or a setup on the host may have read it just before the
 * agent replaced it.
 */
const TOKEN_GRACE_MS = 5_000;
const ROTATION_ACTOR = "rotation";

interface RotationsOptions {
  store: Store;
  macs: Macs;
  wallMs: () => number;
  /** Returns the id of the last event that the standby is known to have. */
  copiedEvent: () => number;
}

export class Rotations {
  readonly #options: RotationsOptions;
  /** When each replacement token was first used, by token id. */
  readonly #usedMs = new Map<string, number>();

  constructor(options: RotationsOptions) {
    this.#options = options;
  }

  /** Starts or queues the rotation that an operator has requested. Call this in a transaction. */
  request({ secrets, trust, announceConnectorCa }: RotationRequest, by: string): RpcResult<null> {
    const { store } = this.#options;
    let keyring = store.keyring.read();
    if (secrets.includes("connector-ca") && keyring.announcedSeed === null) {
      const detail = "secrets: clients cannot know the connectors' next CA yet: run `rex rotate connector-ca` first";
      return refuse("wrong-state", detail);
    }
    if (announceConnectorCa) keyring = { ...keyring, announcedSeed: keyring.announcedSeed ?? newSeed() };
    if (trust) {
      const replaces = [...new Set([...(keyring.trust?.replaces ?? []), ...trust.replaces])].slice(-MAX_REPLACED_CAS);
      keyring = { ...keyring, revision: newSeed(), trust: { ca: trust.ca, replaces } };
    }
    if (secrets.length > 0) keyring = withRotation(keyring, { secrets, by }, store.tokens.listAgentTokenIds());
    const named = [...secrets, ...(trust ? ["ca"] : []), ...(announceConnectorCa ? ["connector-ca"] : [])];
    if (named.length > 0) this.#save(keyring, { stage: "asked", secrets: named, by });
    return { ok: true, value: null };
  }

  /** Returns the rotation's progress. It also advances the rotation, which nothing else does while no host polls. */
  view(dataservice: Dataservice): Rotation {
    const { state } = dataservice;
    if (isDeciding(state)) this.#advance(dataservice);
    const keyring = this.#options.store.keyring.read();
    const { rotation, next } = keyring;
    const { pair, members } = state.durable;
    return {
      stage: rotation?.stage ?? null,
      secrets: [...new Set([...(rotation?.secrets ?? []), ...(next?.secrets ?? [])])],
      waitsFor: this.#listAwaitedHosts(state, keyring),
      waitsForStandby: pair && !this.#isCopied(state, keyring) ? pair.other.url : null,
      ownLogins: Object.keys(members).filter((name) => state.live.hosts[name]?.poll.secrets?.hasOwnLogin === true),
      isConnectorCaAnnounced: keyring.announcedSeed !== null,
    };
  }

  /**
   * Processes an accepted poll, and returns the secrets for its reply. A write that fails is retried at the next poll.
   */
  handlePoll(dataservice: Dataservice, caller: Caller, poll: Poll): { peerKey: string; secrets?: SecretsOrder } {
    const { store, macs } = this.#options;
    const { state, name } = dataservice;
    if (isDeciding(state)) {
      const token = caller.kind === "token" ? store.tokens.find(caller.token.id) : null;
      if (token) this.#reviewToken(dataservice, token, poll);
      this.#advance(dataservice);
    }
    const keyring = store.keyring.read();
    const peerKey = macs.peerKey(name, getActiveSeed(keyring, "peer-key"));
    const token = caller.kind === "token" ? this.#findTokenToOffer(state, keyring, caller.token.id) : undefined;
    const isKnown = keyring.rotation === null && (poll.secrets?.revision ?? "") === keyring.revision;
    if (token === undefined && isKnown) return { peerKey };
    const order = buildSecretsOrder(keyring, macs, state.durable, poll.host);
    return { peerKey, secrets: { ...order, ...(token !== undefined && { token }) } };
  }

  /**
   * Advances the replacement of the token with which an agent has polled. It creates a new token if tokens are being
   * rotated, or if this one comes from a join line. It also revokes the host's old tokens that the agent does not use.
   * Spec: TOKEN-8
   */
  #reviewToken(dataservice: Dataservice, token: StoredToken, { host }: Poll): void {
    const { store, macs } = this.#options;
    if (token.successorOf) this.#finishExchange(dataservice, token.id, token.successorOf.id);
    const keyring = store.keyring.read();
    const old = keyring.rotation?.secrets.includes("tokens") ? keyring.rotation.tokens : [];
    const isJoining = token.expiresWallMs !== undefined;
    if (!isJoining && old.length === 0) return;
    // An agent that is exchanging its token may poll with the old one or the new one.
    const other = token.successorOf?.id ?? store.tokens.successorOf(token.id)?.id;
    const unused = old.filter((id) => id !== token.id && id !== other && store.tokens.find(id)?.host === host);
    const isDue = (isJoining || old.includes(token.id)) && other === undefined;
    if (!isJoining && !isDue && unused.length === 0) return;
    dataservice.write(() => {
      if (isJoining) store.tokens.setExpiry(token.id, null);
      for (const id of unused) this.#revoke(id);
      if (!isDue) return;
      const [seed, wallMs] = [newSeed(), this.#options.wallMs()];
      const successor = newToken(macs, "agent", dataservice.name, seed).token;
      store.tokens.add(successor, { host, label: null, successorOf: { id: token.id, seed } }, wallMs);
      store.appendEvent(
        { kind: "token-created", token: successor.id, tokenKind: "agent", host, label: null, by: ROTATION_ACTOR },
        wallMs,
      );
      store.keyring.write({ ...keyring, event: store.lastEvent() });
    });
  }

  #finishExchange(dataservice: Dataservice, id: string, oldId: string): void {
    const wallMs = this.#options.wallMs();
    if (!this.#usedMs.has(id)) this.#usedMs.set(id, wallMs);
    // The difference is negative after the clock was set back.
    if (Math.abs(wallMs - (this.#usedMs.get(id) ?? 0)) < TOKEN_GRACE_MS) return;
    const done = dataservice.write(() => {
      this.#options.store.tokens.confirm(id);
      this.#revoke(oldId);
    });
    if (done.ok) this.#usedMs.delete(id);
  }

  #revoke(id: string): void {
    const { store, wallMs } = this.#options;
    const host = store.tokens.find(id)?.host;
    if (host === undefined) return;
    store.tokens.remove(id);
    store.appendEvent(
      { kind: "token-revoked", token: id, tokenKind: "agent", host, label: null, by: ROTATION_ACTOR },
      wallMs(),
    );
  }

  /**
   * Returns the new token to offer to an agent in place of the token `id`, if any. It is offered only once the standby
   * has copied it: an agent keeps only its newest token, and would otherwise be locked out if the standby took over.
   * Spec: TOKEN-8
   */
  #findTokenToOffer(state: ClusterState, keyring: Keyring, id: string): string | undefined {
    const { store, macs } = this.#options;
    const seed = store.tokens.successorOf(id)?.successorOf?.seed;
    const { rotation } = keyring;
    const isEarly = rotation?.stage === "begun" && rotation.secrets.includes("tokens");
    if (seed === undefined || isEarly || !this.#isCopied(state, keyring)) return undefined;
    return newToken(macs, "agent", state.durable.dataservice, seed).text;
  }

  #advance(dataservice: Dataservice): void {
    const { store } = this.#options;
    const { state } = dataservice;
    const keyring = store.keyring.read();
    const { rotation, next } = keyring;
    if (!rotation) return;
    const { secrets, by } = rotation;
    // A rotation of the peer key alone does not wait for absent hosts: that key comes with every reply, so a host that
    // misses the change is not locked out.
    const waitsForAll = secrets.some((secret) => secret !== "peer-key");
    // Even such a rotation waits for a primary that cannot reach the coordinator. That primary keeps writing only
    // through the other agents' promises, for which they must still accept its key.
    const { phase } = state.durable;
    const primaryOnPromises = "primary" in phase && promisedUntil(state) !== null ? phase.primary : null;
    const awaited = this.#listAwaitedHosts(state, keyring);
    if (
      awaited.some(
        ({ host, why }) => waitsForAll || why === "working" || (why === "away" && host === primaryOnPromises),
      )
    )
      return;
    if (waitsForAll && !this.#isCopied(state, keyring)) return;
    const stage = ROTATION_STAGES[ROTATION_STAGES.indexOf(rotation.stage) + 1];
    const seeds = { ...keyring.seeds, ...rotation.seeds };
    const announcedSeed = keyring.announcedSeed === seeds["connector-ca"] ? null : keyring.announcedSeed;
    const ended = { ...keyring, seeds, announcedSeed, rotation: null, next: null };
    dataservice.write(() => {
      const after = stage ? { ...keyring, rotation: { ...rotation, stage } } : ended;
      const following = !stage && next ? withRotation(after, next, store.tokens.listAgentTokenIds()) : after;
      this.#save({ ...following, revision: newSeed() }, { stage: stage ?? "ended", secrets, by });
    });
  }

  #save(keyring: Keyring, event: Omit<RotationEvent, "kind">): void {
    const { store, wallMs } = this.#options;
    store.appendEvent({ kind: "rotation", ...event }, wallMs());
    store.keyring.write({ ...keyring, event: store.lastEvent() });
  }

  #isCopied({ durable }: ClusterState, { event }: Keyring): boolean {
    return !isPairActive(durable.pair) || this.#options.copiedEvent() >= event;
  }

  /** Lists the hosts that the rotation waits for. A host without a token gets no secrets, so it is not waited for. */
  #listAwaitedHosts(state: ClusterState, { revision, rotation }: Keyring): Rotation["waitsFor"] {
    const { store } = this.#options;
    const tokens = store.tokens.list();
    const old = rotation?.secrets.includes("tokens") ? rotation.tokens : [];
    const awayMs = Math.max(MIN_AWAY_MS, state.durable.settings.silentMs);
    return Object.keys(state.durable.identities).flatMap((host): Rotation["waitsFor"] => {
      const hostTokens = tokens.filter((token) => token.host === host);
      const poll = state.live.hosts[host]?.poll;
      if (hostTokens.length === 0) return [];
      if (state.live.at - silentSince(state, host) > awayMs) return [{ host, why: "away" }];
      const detail = poll?.secrets?.waits;
      const hasOldToken = rotation?.stage !== "begun" && old.some((id) => store.tokens.find(id)?.host === host);
      const isDone = poll && (poll.secrets?.revision ?? "") === revision && detail === undefined && !hasOldToken;
      return isDone ? [] : [{ host, why: "working", ...(detail !== undefined && { detail }) }];
    });
  }
}

function buildSecretsOrder(keyring: Keyring, macs: Macs, durable: ClusterState["durable"], host: string): SecretsOrder {
  const { dataservice: name, members, phase } = durable;
  const primary = "primary" in phase ? members[phase.primary]?.endpoint : null;
  const { revision, rotation, seeds, trust } = keyring;
  const hasTwoPeerKeys = rotation?.secrets.includes("peer-key") && ["offered", "used"].includes(rotation.stage);
  const peerSeeds = hasTwoPeerKeys ? [seeds["peer-key"], rotation?.seeds["peer-key"]] : [];
  const password = Object.hasOwn(members, host) && !durable.watch ? buildPasswordOrder(keyring, macs, name) : null;
  const connectorSeed = getActiveSeed(keyring, "connector-ca");
  return {
    revision,
    peerKeys: peerSeeds.map((seed) => macs.peerKey(name, seed)),
    ...(trust && { trust }),
    ...(password && { password: { ...password, ...(primary && { primary }) } }),
    ...(connectorSeed !== undefined && { connectorCa: macs.label(connectorSeed) }),
  };
}

/**
 * Returns the replication password that a member is to use, or null if it was never rotated. It is also sent after a
 * rotation has ended, for a member that has missed the rotation.
 */
function buildPasswordOrder(keyring: Keyring, macs: Macs, name: string): PasswordOrder | null {
  const [seed, oldSeed] = [getActiveSeed(keyring, "replication"), keyring.seeds.replication];
  if (seed === undefined) return null;
  const wanted = macs.replicationPassword(name, seed);
  if (seed === oldSeed) return { wanted };
  const isLast = keyring.rotation?.stage === "retired";
  return { wanted, former: macs.replicationPassword(name, oldSeed), ...(isLast && { endsSessions: true }) };
}
