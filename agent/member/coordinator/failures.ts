/**
 * The ways in which a poll of the coordinator can fail.
 *
 * None of them says anything about a reign: the lease runs until it expires, while the agent asks for promises and
 * polls again. They are distinguished only for operators. Each is logged once per outage, with what to check.
 * Spec: NET-1
 */
import type { Logger } from "pino";
import { isUnknownIssuer } from "#shared/net/certificates.ts";
import type { Reply, CoordinatorAddress } from "#shared/domain/messages.ts";

/** `means` completes the sentence "the coordinator is unreachable: ...". `remedy` is what to check first. */
export interface Explanation {
  means: string;
  remedy: string;
}

export const UNREACHABLE = {
  "name-unknown": {
    means: "its name cannot be resolved",
    remedy: "check the name in `coordinator` and this host's name service",
  },
  refused: {
    means: "nobody listens at its address",
    remedy: "start it, or check the port in `coordinator`",
  },
  "no-route": {
    means: "this host has no route to its address, or a local packet filter blocks it",
    remedy: "check this host's routes and firewall",
  },
  timeout: {
    means: "no whole answer came within `poll_timeout_ms`",
    remedy: "check the network between, and how busy the coordinator is",
  },
  "hung-up": {
    means: "the connection was cut before a whole answer had come",
    remedy: "check the coordinator's log and proxies between, and whether `coordinator` should say https",
  },
  certificate: {
    means: "its certificate is not valid now, or is another host's",
    remedy:
      "check its dates and this host's clock, and that it has the name in `coordinator` (`rex coordinator setup --tls-name` adds one)",
  },
  "unknown-ca": {
    means: "its certificate is signed by a CA that this host does not trust",
    remedy: "`ca_file` must name a file with that CA's certificate, such as ca.pem of the coordinator's data folder",
  },
  proxy: {
    means: "the egress proxy does not lead to it",
    remedy: "check `proxy`, or HTTPS_PROXY and NO_PROXY, and that the proxy allows CONNECT to this port",
  },
  tls: {
    means: "no TLS connection could be established",
    remedy: "check that `coordinator` says https where TLS is spoken, and http where it is not",
  },
  "not-http": {
    means: "what answers does not speak HTTP",
    remedy: "check host and port in `coordinator`",
  },
  "too-large": {
    means: "the answer is larger than any reply",
    remedy: "check what answers at the address in `coordinator`",
  },
  redirected: {
    means: "the answer is a redirect, and the agent sends its token to no other address",
    remedy: "put the redirect's target into `coordinator`",
  },
  "account-limit": {
    means: "Cloudflare blocks it, because its account has reached a limit",
    remedy: "see Cloudflare's dashboard",
  },
  cloudflare: {
    means: "Cloudflare answers in its place",
    remedy: "see Cloudflare's dashboard",
  },
  status: {
    means: "something answered with an error that is not the coordinator's own",
    remedy: "check the proxy or platform in front of it",
  },
  "not-a-reply": {
    means: "the answer is no reply of this protocol",
    remedy: "check what answers at the address in `coordinator`",
  },
  "other-protocol": {
    means: "the reply is of another protocol version",
    remedy: "upgrade the older of the two, the coordinator first",
  },
  "other-poll": {
    means: "the reply answers another poll",
    remedy: "look for a proxy that keeps or mixes up answers",
  },
  unsigned: {
    means: "the reply does not carry this agent's signature",
    remedy: "look for a proxy that changes or mixes up answers",
  },
  "out-of-resources": {
    means: "this host has no socket or memory left for it",
    remedy: "raise the agent's limit of open files, and see what uses them up",
  },
  other: {
    means: "of an error that this agent does not recognize",
    remedy: "see the detail",
  },
} as const satisfies Record<string, Explanation>;

export type UnreachableCause = keyof typeof UNREACHABLE;

/** Whether the poll got as far as the coordinator or the platform in front of it, which responded with an error. */
export function isErrorResponse(outcome: PollOutcome): boolean {
  if (outcome.kind !== "unreachable") return outcome.kind === "problem";
  return ["status", "account-limit", "cloudflare"].includes(outcome.cause);
}

/** Maps system and Node error codes to causes. Certificate and HTTP errors are matched by prefix instead. */
const CAUSES: Record<string, UnreachableCause> = {
  ENOTFOUND: "name-unknown",
  EAI_AGAIN: "name-unknown",
  EAI_FAIL: "name-unknown",
  EAI_NODATA: "name-unknown",
  EAI_NONAME: "name-unknown",
  ECONNREFUSED: "refused",
  EHOSTUNREACH: "no-route",
  EHOSTDOWN: "no-route",
  ENETUNREACH: "no-route",
  ENETDOWN: "no-route",
  EADDRNOTAVAIL: "no-route",
  EACCES: "no-route",
  EPERM: "no-route",
  EINVAL: "no-route",
  ETIMEDOUT: "timeout",
  ABORT_ERR: "timeout",
  ECONNRESET: "hung-up",
  ECONNABORTED: "hung-up",
  ENOTCONN: "hung-up",
  EPIPE: "hung-up",
  ERR_PROXY: "proxy",
  ERR_TLS_CERT_ALTNAME_INVALID: "certificate",
  EPROTO: "tls",
  EMFILE: "out-of-resources",
  ENFILE: "out-of-resources",
  ENOBUFS: "out-of-resources",
  ENOMEM: "out-of-resources",
};
const CAUSES_BY_PREFIX: readonly [string, UnreachableCause][] = [
  ["CERT_", "certificate"],
  ["ERR_TLS_", "tls"],
  ["ERR_SSL_", "tls"],
  ["HPE_", "not-http"],
];

/** A response that cannot be used, with the cause. */
export class BadAnswer extends Error {
  readonly why: UnreachableCause;
  constructor(why: UnreachableCause, detail: string) {
    super(detail);
    this.why = why;
  }
}

/** Classifies an error. Never throws, whatever value was thrown. Spec: NET-1 */
export function classifyFailure(error: unknown): UnreachableCause {
  if (error instanceof BadAnswer) return error.why;
  if ((error as Error | null)?.name === "TimeoutError") return "timeout";
  const code = getErrorCode(error);
  if (isUnknownIssuer(code)) return "unknown-ca";
  return CAUSES[code] ?? CAUSES_BY_PREFIX.find(([prefix]) => code.startsWith(prefix))?.[1] ?? "other";
}

/** Describes an error, even one without a message. */
export function describeFailure(error: unknown): string {
  const { message = "" } = (error ?? {}) as { message?: string };
  // If a name has several addresses, Node throws an AggregateError with no message of its own.
  const parts = error instanceof AggregateError ? error.errors.map((part) => describeFailure(part)) : [];
  return [message, parts.join("; "), getErrorCode(error)].find((text) => text !== "") ?? String(error);
}

function getErrorCode(error: unknown): string {
  const { code } = (error ?? {}) as { code?: unknown };
  return typeof code === "string" ? code : "";
}

/**
 * Returns a function that logs each kind of failure once per outage. An outage ends with the first timely reply.
 * Spec: NET-1
 */
export function createOutcomeLogger(log: Pick<Logger, "info" | "warn" | "error">): (outcome: PollOutcome) => void {
  const logged = new Set<string>();
  let isReachable = false;
  return (outcome) => {
    if (outcome.kind === "reply" && outcome.isLate) {
      if (!logged.has("late")) log.warn("coordinator answers late: its replies still count, and failovers take longer");
      return void logged.add("late");
    }
    if (outcome.kind === "reply") {
      if (!isReachable) log.info("coordinator answers");
      isReachable = true;
      return logged.clear();
    }
    isReachable = false;
    const what = outcome.kind === "problem" ? `problem ${outcome.code}` : (outcome.remedy ?? outcome.cause);
    if (logged.has(what)) return;
    logged.add(what);
    if (outcome.kind === "problem") {
      const { code, status, detail } = outcome;
      return log.error({ code, status, detail }, "coordinator refuses");
    }
    const { cause, detail, remedy = UNREACHABLE[cause].remedy } = outcome;
    log.warn({ cause, detail, remedy }, `coordinator unreachable: ${UNREACHABLE[cause].means}`);
  };
}

export type PollOutcome =
  | { kind: "reply"; reply: Reply; isLate?: true }
  /** The coordinator answered with an error response. It is logged, and does not affect the lease. */
  | {
      kind: "problem";
      status: number;
      code: string;
      detail: string;
      coordinator?: CoordinatorAddress;
      mustFence?: true;
    }
  /** `remedy` is more specific than the one of the cause. */
  | { kind: "unreachable"; cause: UnreachableCause; detail: string; remedy?: string };
