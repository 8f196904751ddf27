/**
 * The Durable Object's work for hosts: adding and removing them, building their view of the dataservice, and signing
 * replies.
 */
import { randomBytes } from "node:crypto";
import type { HostChange } from "#shared/domain/host-change.ts";
import type { DurableState, ClusterState, ReplyBody } from "#shared/core/cluster/state/state.ts";
import { isBarred } from "#shared/core/cluster/identity/barred-hosts.ts";
import { isFromReplacedHost } from "#shared/core/cluster/identity/replaced-hosts.ts";
import type { TokenLine } from "#shared/protocol/api.ts";
import type { Hosts, HostView } from "#shared/protocol/hosts.ts";
import type { Clock } from "#shared/core/cluster/shell.ts";
import type { Poll, Reply } from "#shared/domain/messages.ts";
import { type RpcResult, type ChangeContext, refuse, type Refused } from "../rpc-result.ts";
import { type Macs, equalInConstantTime } from "../auth/mac.ts";
import { revokeToken, toTokenLine } from "../auth/manage-tokens.ts";
import { newToken } from "../auth/token.ts";
import type { Dataservice } from "./dataservice.ts";
import type { Store } from "./store.ts";
import { type Keyring, getActiveSeed } from "../auth/keyring.ts";
import { asIfManaged, isWatched, observedPrimary } from "#shared/core/cluster/members/watched.ts";

export function listHosts({ identities, members }: DurableState): Hosts {
  return {
    members: Object.values(members).map(({ name, priority, neverPrimary }) => ({ name, priority, neverPrimary })),
    routers: Object.keys(identities).filter((name) => !Object.hasOwn(members, name)),
  };
}

export interface HostChangeOptions {
  dataservice: Dataservice;
  store: Store;
  macs: Macs;
  clock: Clock;
  by: string;
}

/**
 * Applies a change to the hosts. Returns the new host's token, or null if the change needs none. Spec: HOSTS-1, TOKEN-1
 */
export function changeHosts(
  { dataservice, store, macs, clock, by }: HostChangeOptions,
  change: HostChange,
): RpcResult<string | null> {
  const time = clock.read();
  let token: string | null = null;
  const done = dataservice.step({ kind: "hosts", change, by }, () => {
    const context = { store, dataservice: dataservice.name, by, wallMs: time.wallMs };
    if (change.kind === "replace-member") revokeHostTokens(context, change.name);
    if (change.kind === "add-member" || change.kind === "replace-member" || change.kind === "add-router")
      token = createAgentToken(context, change.name, macs);
    if (change.kind === "remove-member" || change.kind === "remove-router") revokeHostTokens(context, change.name);
  });
  return done.ok ? { ok: true, value: token } : done;
}

/**
 * If a poll was refused because its host was replaced, removed or shut out, returns a refusal that says so. The agent
 * then rejects read-only clients, and on a replaced host it also stops replication. Spec: HOSTS-3, CHECK-2
 */
export function explainRefusal(refused: Refused, state: ClusterState | undefined, poll: Poll): Refused {
  if (refused.code !== "unauthorized" || !state) return refused;
  if (isFromReplacedHost(state, poll))
    return refuse("host-replaced", `another host is '${poll.host}' now: run \`rex agent remove --apply\` on this one`);
  if (!isBarred(state, poll.host)) return refused;
  return refuse(
    "host-barred",
    Object.hasOwn(state.durable.identities, poll.host)
      ? `${refused.detail}. '${poll.host}' is shut out until its agent has a valid token`
      : `'${poll.host}' was removed: run \`rex agent remove --apply\` on it`,
  );
}

/**
 * Revokes a token. If it is the last valid one of a host's agent, the state machine learns that the host is shut out.
 * Spec: TOKEN-5
 */
export function revokeAndBar({ dataservice, store, clock, by }: HostChangeOptions, id: string): RpcResult<TokenLine> {
  const token = store.tokens.find(id);
  const { wallMs } = clock.read();
  const revoke = () => revokeToken({ store, dataservice: dataservice.name, by, wallMs }, id);
  const valid = store.tokens.list().filter(({ expiresWallMs = Infinity }) => expiresWallMs > wallMs);
  if (!token?.host || valid.some((other) => other.host === token.host && other.id !== id)) {
    const done = dataservice.write(revoke);
    return done.ok ? done.value : done;
  }
  const done = dataservice.step({ kind: "hosts", change: { kind: "bar-host", name: token.host }, by }, revoke);
  return done.ok ? { ok: true, value: toTokenLine(token) } : done;
}

function createAgentToken({ store, dataservice, by, wallMs }: ChangeContext<Store>, host: string, macs: Macs): string {
  const { text, token } = newToken(macs, "agent", dataservice);
  store.tokens.add(token, { host, label: null }, wallMs);
  store.appendEvent({ kind: "token-created", token: token.id, tokenKind: "agent", host, label: null, by }, wallMs);
  return text;
}

function revokeHostTokens(change: ChangeContext<Store>, host: string): void {
  for (const token of change.store.tokens.list()) if (token.host === host) revokeToken(change, token.id);
}

export function buildHostView(
  state: ClusterState,
  host: string,
  wallMs: number,
  { macs, keyring }: { macs: Macs; keyring: Keyring },
): RpcResult<HostView> {
  const { durable, live } = state;
  if (!Object.hasOwn(durable.identities, host)) {
    return refuse("unknown-member", `host: '${host}' is not a host of '${durable.dataservice}'`);
  }
  const members = Object.values(asIfManaged(state).durable.members).map(({ name, role, endpoint }) => ({
    member: name,
    role,
    server: endpoint,
    agent: live.hosts[name]?.poll.peer ?? null,
    key: live.hosts[name]?.poll.serverKey,
  }));
  const isMember = Object.hasOwn(durable.members, host);
  const peerKey = macs.peerKey(durable.dataservice, getActiveSeed(keyring, "peer-key"));
  const engine = Object.values(live.hosts).find(({ poll }) => poll.server)?.poll.server?.engine;
  const { legacy, startCount, streamTag: reported } = durable.identities[host] ?? {};
  // If this name belonged to a host that was replaced or removed, the new host gets a new stream tag. The tag
  // distinguishes its replication connection from the old host's. Spec: HOSTS-3
  const streamTag = startCount === 0 && isBarred({ durable }, host) ? randomBytes(3).toString("hex") : reported;
  const primary = isWatched(state) ? observedPrimary(state) : "primary" in durable.phase ? durable.phase.primary : null;
  const optionalFields = {
    ...(isWatched(state) && { watched: true as const }),
    ...(primary !== null && { primary }),
    ...(engine && { engine }),
    ...(legacy && startCount === 0 && { legacy }),
    ...(isMember && {
      isNeverPrimary: durable.members[host]?.neverPrimary,
      streamTag,
      replicationPassword: macs.replicationPassword(durable.dataservice, getActiveSeed(keyring, "replication")),
    }),
  };
  return {
    ok: true,
    value: { host, isMember, wallMs, durability: durable.durability, peerKey, members, ...optionalFields },
  };
}

export function signReply(macs: Macs, dataservice: string, body: ReplyBody): Omit<Reply, "peerKey"> {
  const { leaseEndedEpoch: epoch, voucher, installation, ...reply } = body;
  const mac = macs.voucher(dataservice, voucher);
  const leaseEnded = epoch === null ? null : { epoch, mac: macs.leaseEnded(dataservice, epoch) };
  const signed = installation && { ...installation, mac: macs.installation(dataservice, installation.number) };
  return { ...reply, mac, leaseEnded, ...(signed && { installation: signed }) };
}

/**
 * Returns the installation number in a poll, which identifies the copy of the coordinator that the agent obeys. Returns
 * 0 if there is none, or if it was not signed with this secret. Spec: ONE-2
 */
export function verifyInstallationNumber(macs: Macs, { dataservice, installation }: Poll): number {
  if (!installation) return 0;
  const { number, mac } = installation;
  return equalInConstantTime(mac, macs.installation(dataservice, number)) ? number : 0;
}
