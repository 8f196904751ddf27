/** Changes which hosts a dataservice has. Their agents' tokens are made and revoked in the same transaction. */
import type { HostChange } from "#shared/core/cluster/hosts.ts";
import type { DurableState } from "#shared/core/cluster/state.ts";
import type { Hosts } from "#shared/protocol/hosts.ts";
import type { Answer } from "../answer.ts";
import type { Macs } from "../auth/mac.ts";
import { revokeToken } from "../auth/manage-tokens.ts";
import { newToken } from "../auth/token.ts";
import type { Change } from "../change.ts";
import type { Clock } from "#shared/core/cluster/shell.ts";
import type { Dataservice } from "./dataservice.ts";
import type { Store } from "./store.ts";

export function hostsOf({ identities, members }: DurableState): Hosts {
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

/** Answers the new host's token; null where the change needs none. Spec: HOSTS-1, TOKEN-1 */
export function changeHosts(
  { dataservice, store, macs, clock, by }: HostChangeOptions,
  change: HostChange,
): Answer<string | null> {
  const time = clock.read();
  let token: string | null = null;
  const done = dataservice.step({ kind: "hosts", change, by }, () => {
    const about = { store, dataservice: dataservice.name, by, wallMs: time.wallMs };
    if (change.kind === "add-member" || change.kind === "add-router") token = tokenFor(about, change.name, macs);
    if (change.kind === "remove-member" || change.kind === "remove-router") revokeTokensOf(about, change.name);
  });
  return done.ok ? { ok: true, value: token } : done;
}

function tokenFor({ store, dataservice, by, wallMs }: Change<Store>, host: string, macs: Macs): string {
  const { text, token } = newToken(macs, "agent", dataservice);
  store.tokens.add(token, { host, label: null }, wallMs);
  store.appendEvent({ kind: "token-created", token: token.id, tokenKind: "agent", host, label: null, by }, wallMs);
  return text;
}

function revokeTokensOf(change: Change<Store>, host: string): void {
  for (const token of change.store.tokens.list()) if (token.host === host) revokeToken(change, token.id);
}
