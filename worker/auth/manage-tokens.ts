/** Creates and revokes tokens, and limits how many can be valid at once. */
import type { TokenCreated, TokenLine, TokenSpec } from "#shared/protocol/api.ts";
import { refuse, type RpcResult, type Refused, type ChangeContext } from "../rpc-result.ts";
import { type TokenEvent, newToken } from "./token.ts";
import type { Macs } from "./mac.ts";
import type { StoredToken, TokenTable } from "./token-table.ts";
import { type KeyringTable, withRotation } from "./keyring.ts";

/** A host may have two tokens: the one in use, and its replacement. */
const MAX_TOKENS_PER_HOST = 2;
/** The limit for operators' and viewers' tokens together. */
const MAX_USER_TOKENS = 100;

/** How long a join line stays valid after its host last reported that it is cloning. */
const JOIN_EXTENSION_MS = 1_800_000;

type TokenChange = ChangeContext<{
  tokens: TokenTable;
  keyring: KeyringTable;
  appendEvent: (event: TokenEvent, wallMs: number) => void;
}>;

/**
 * Creates a token. Its text appears only in the result, and is never stored. `hosts` lists the hosts for which an agent
 * token may be created. Spec: TOKEN-1
 */
export function createToken(
  { store, dataservice, by, wallMs }: TokenChange,
  spec: TokenSpec,
  { macs, hosts }: { macs: Macs; hosts: readonly string[] },
): RpcResult<TokenCreated> {
  const isExpired = ({ host, expiresWallMs = Infinity }: StoredToken): boolean =>
    spec.kind === "agent" && host === spec.host && expiresWallMs <= wallMs;
  const all = store.tokens.list();
  const refused = refuseToken(
    spec,
    all.filter((each) => !isExpired(each)),
    { dataservice, hosts },
  );
  if (refused) return refused;
  for (const { id } of all.filter(isExpired)) store.tokens.remove(id);
  const { text, token } = newToken(macs, spec.kind, dataservice);
  const owner = spec.kind === "agent" ? { host: spec.host, label: null } : { host: null, label: spec.label ?? null };
  store.tokens.add(token, owner, wallMs);
  store.appendEvent({ kind: "token-created", token: token.id, tokenKind: spec.kind, ...owner, by }, wallMs);
  return { ok: true, value: { id: token.id, kind: spec.kind, ...owner, createdWallMs: wallMs, token: text } };
}

/**
 * Turns an agent token into the token of a join line: it expires after `inMs`, unless an agent has polled with it by
 * then. Spec: TOKEN-8
 */
export function setTokenExpiry(
  { store, dataservice, wallMs }: TokenChange,
  id: string,
  inMs: number,
): RpcResult<TokenLine> {
  const token = store.tokens.find(id);
  if (token?.kind !== "agent")
    return refuse("unknown-token", `token: '${id}' is not a live token of an agent of '${dataservice}'`);
  const expiresWallMs = Math.floor(wallMs) + inMs;
  store.tokens.setExpiry(id, expiresWallMs);
  return { ok: true, value: toTokenLine({ ...token, expiresWallMs }) };
}

/** Keeps a valid join line from expiring while its host is cloning. Spec: TOKEN-8 */
export function extendJoin(tokens: TokenTable, id: string, wallMs: number): void {
  const endWallMs = Math.floor(wallMs) + JOIN_EXTENSION_MS;
  if ((tokens.find(id)?.expiresWallMs ?? Infinity) < endWallMs) tokens.setExpiry(id, endWallMs);
}

/**
 * Revokes a token. Whoever held an agent token also knows the peer key, so revoking one rotates that key. Spec: TOKEN-7
 */
export function revokeToken({ store, dataservice, by, wallMs }: TokenChange, id: string): RpcResult<TokenLine> {
  const token = store.tokens.find(id);
  if (!token) return refuse("unknown-token", `token: '${id}' is not a live token of '${dataservice}': list the tokens`);
  const { kind: tokenKind, host, label } = token;
  store.tokens.remove(id);
  if (tokenKind === "agent") {
    const keyring = store.keyring.read();
    store.keyring.write(withRotation(keyring, { secrets: ["peer-key"], by }, store.tokens.listAgentTokenIds()));
  }
  store.appendEvent({ kind: "token-revoked", token: id, tokenKind, host, label, by }, wallMs);
  return { ok: true, value: toTokenLine(token) };
}

/** Returns the fields of a token that the API may show. */
export function toTokenLine({ id, kind, host, label, createdWallMs, expiresWallMs }: StoredToken): TokenLine {
  return { id, kind, host, label, createdWallMs, ...(expiresWallMs !== undefined && { expiresWallMs }) };
}

function refuseToken(
  spec: TokenSpec,
  valid: readonly StoredToken[],
  { dataservice, hosts }: { dataservice: string; hosts: readonly string[] },
): Refused | null {
  if (spec.kind !== "agent") {
    if (valid.filter(({ kind }) => kind !== "agent").length < MAX_USER_TOKENS) return null;
    return refuse("too-many-tokens", `${MAX_USER_TOKENS} tokens of people are live: revoke one that nobody uses`);
  }
  const { host } = spec;
  if (!hosts.includes(host)) {
    return refuse(
      "unknown-member",
      `host: '${host}' is not a host of '${dataservice}': its hosts are ${hosts.join(", ")}`,
    );
  }
  const hostTokenIds = valid.filter((token) => token.host === host).map(({ id }) => id);
  if (hostTokenIds.length < MAX_TOKENS_PER_HOST) return null;
  return refuse(
    "too-many-tokens",
    `host: '${host}' has the live tokens ${hostTokenIds.join(", ")}: revoke one of them first`,
  );
}
