/**
 * Identifies the caller of a request. Forged tokens, and tokens of another dataservice, are refused here, without
 * waking a Durable Object. The object decides whether a token is still valid, and what it may do (`auth/rights.ts`).
 */
import { findSecretProblem } from "#shared/domain/secret-text.ts";
import type { Context, MiddlewareHandler } from "hono";
import { DECIDING_HEADER } from "#shared/protocol/copies.ts";
import { createMacs, type Macs } from "../auth/mac.ts";
import { MONITOR_READ_ONLY_MESSAGE } from "../auth/rights.ts";
import { identifyCaller, parseBearerToken, type Caller } from "../auth/token.ts";
import type { App, Env } from "./env.ts";
import { HttpProblem } from "./problems.ts";
import { getAdminTokens } from "./own-secrets.ts";

/** Accepts a valid token of any dataservice. The route itself must check which dataservices the caller may see. */
export const authenticateAnyScope: MiddlewareHandler<App> = async (c, next) => {
  c.set("caller", identify(c));
  return next();
};

export const authenticate: MiddlewareHandler<App> = async (c, next) => {
  const caller = identify(c);
  const refused = refuseScope(caller, c.req);
  if (refused !== null) throw new HttpProblem("forbidden", refused);
  c.set("caller", caller);
  return next();
};

function identify(c: Context<App>): Caller {
  const missing = findSecretProblem(c.env);
  if (missing !== null) throw new HttpProblem("coordinator-unavailable", missing);
  const caller = identifyCached(c.req.header("Authorization") ?? "", c.env);
  if (!caller) {
    throw new HttpProblem(
      "unauthorized",
      "Authorization: no valid token: send 'Bearer' and a token of this coordinator",
    );
  }
  return c.req.header(DECIDING_HEADER) === undefined ? caller : { ...caller, wantsDeciding: true };
}

/** Only tokens with a genuine MAC are cached, so this limit is reached only after very many rotations. */
const MAX_CACHED_AGENTS = 20_000;

/**
 * Cached between requests, because deriving the keys and verifying a token take time. `agents` says only whose token a
 * text is. The object still decides at each request whether that token is valid.
 */
let cached: { secret: string; macs: Macs; agents: Map<string, Caller> } | null = null;

function getCache(secret: string): NonNullable<typeof cached> {
  if (cached?.secret !== secret) cached = { secret, macs: createMacs(secret), agents: new Map() };
  return cached;
}

export function getCachedMacs(secret: string): Macs {
  return getCache(secret).macs;
}

function identifyCached(header: string, env: Env): Caller | null {
  const { macs, agents } = getCache(env.SECRET);
  const text = parseBearerToken(header) ?? "";
  const known = agents.get(text);
  if (known) return known;
  const caller = identifyCaller(header, getAdminTokens(env), macs);
  if (agents.size >= MAX_CACHED_AGENTS) agents.clear();
  if (caller?.kind === "token" && caller.token.kind === "agent") agents.set(text, caller);
  return caller;
}

/** A token is valid only for its own dataservice. Spec: TOKEN-1 */
function refuseScope(caller: Caller, { method, path }: { method: string; path: string }): string | null {
  if (caller.kind === "admin") return null;
  const requested = /^\/v1\/dataservices\/([^/]+)/.exec(path)?.[1] ?? null;
  if (caller.kind === "monitor")
    return requested !== null || (method === "GET" && path === "/v1/dataservices") ? null : MONITOR_READ_ONLY_MESSAGE;
  const { id, dataservice } = caller.token;
  if (requested === dataservice) return null;
  return requested === null
    ? `token ${id} belongs to dataservice '${dataservice}': what concerns all dataservices needs the administrator's token`
    : `token ${id} belongs to dataservice '${dataservice}', not to '${requested}'`;
}
