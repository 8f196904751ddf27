/** What each kind of token may do with a dataservice, and whether the caller's token is valid here. */
import { refuse, type Refused } from "../rpc-result.ts";
import { type ForbiddenEvent, isSameToken, type Caller, type TokenKind } from "./token.ts";
import type { StoredToken, TokenTable } from "./token-table.ts";

/**
 * `manage` covers tokens and webhooks. `administer` covers deleting and copying the dataservice, which only the
 * administrator may do.
 */
export type Right = "read" | "command" | "manage" | "poll" | "administer";

/** Spec: TOKEN-1 */
const RIGHTS: Record<TokenKind, readonly Right[]> = {
  operator: ["read", "command", "manage"],
  viewer: ["read"],
  agent: ["poll"],
};

export const MONITOR_READ_ONLY_MESSAGE = "the monitor's token can only read dataservices and metrics";

/** The event log records at most one refusal for each token in this interval, because refused clients keep retrying. */
const FORBIDDEN_EVENT_INTERVAL_MS = 60_000;

export interface RightsOptions {
  tokens: TokenTable;
  wallMs: () => number;
  /** Writes a refusal to the event log. */
  record: (event: ForbiddenEvent, wallMs: number) => void;
}

export class Rights {
  readonly #options: RightsOptions;
  /** When a refusal was last written to the event log, by token id. */
  readonly #recordedMs = new Map<string, number>();

  constructor(options: RightsOptions) {
    this.#options = options;
  }

  /**
   * Returns a refusal if the caller's token is invalid or does not have this right, and null otherwise.
   * Spec: ID-1, TOKEN-1
   */
  refuse(caller: Caller, right: Right): Refused | null {
    if (caller.kind === "admin") return null;
    if (caller.kind === "monitor") return right === "read" ? null : refuse("forbidden", MONITOR_READ_ONLY_MESSAGE);
    const stored = this.#options.tokens.find(caller.token.id);
    if (!stored || stored.kind !== caller.token.kind || !isSameToken(stored.sha256, caller.token)) {
      const hint = caller.token.kind === "agent" ? ", or comes from a join line that was already used" : "";
      return refuse(
        "unauthorized",
        `token ${caller.token.id} is not valid here: it was revoked, or belongs to another dataservice of the same name${hint}`,
      );
    }
    if (stored.expiresWallMs !== undefined && stored.expiresWallMs <= this.#options.wallMs()) {
      const remedy = `\`rex token create agent --host ${stored.host} --join\` prints a new one`;
      return refuse("unauthorized", `the join line with token ${stored.id} has expired: ${remedy}`);
    }
    if (hasRight(stored.kind, right)) return null;
    this.#record(stored, right);
    return refuse("forbidden", `token ${caller.token.id} is of kind '${stored.kind}', which has no right to ${right}`);
  }

  /**
   * An agent may act only for its own host. Otherwise one leaked token could release every primary's reign.
   * Spec: ID-1, TOKEN-3
   */
  refuseHost(caller: Caller, host: string): Refused | null {
    if (caller.kind === "admin") return null;
    if (caller.kind === "monitor") return refuse("forbidden", MONITOR_READ_ONLY_MESSAGE);
    const stored = this.#options.tokens.find(caller.token.id);
    const tokenHost = stored?.host ?? null;
    if (tokenHost === host) return null;
    if (stored) this.#record(stored, "poll");
    return refuse(
      "forbidden",
      `host: '${host}' is not the host of token ${caller.token.id}: the token belongs to '${tokenHost}'`,
    );
  }

  /** Returns the caller's name for the event log. The caller's token must be valid. Spec: TOKEN-2 */
  describeCaller(caller: Caller): string {
    if (caller.kind !== "token") return caller.kind;
    const { kind, id } = caller.token;
    const label = this.#options.tokens.find(id)?.label ?? null;
    return [kind, id, ...(label === null ? [] : [label])].join(":");
  }

  /**
   * Records in the event log that a valid token lacked a right. This happens at most once a minute for each token,
   * because refused clients keep retrying. Spec: TOKEN-2
   */
  #record({ id, kind, host }: StoredToken, right: Right): void {
    const wallMs = this.#options.wallMs();
    const recordedMs = this.#recordedMs.get(id);
    // The difference is negative after the clock was set back.
    if (recordedMs !== undefined && Math.abs(wallMs - recordedMs) < FORBIDDEN_EVENT_INTERVAL_MS) return;
    this.#recordedMs.set(id, wallMs);
    this.#options.record({ kind: "forbidden", token: id, tokenKind: kind, host, right }, wallMs);
  }
}

/** Whether the caller may see details that are needed only to manage tokens and webhooks. */
export function mayManage(caller: Caller): boolean {
  return caller.kind === "admin" || (caller.kind === "token" && hasRight(caller.token.kind, "manage"));
}

function hasRight(kind: TokenKind, right: Right): boolean {
  return RIGHTS[kind].includes(right);
}
