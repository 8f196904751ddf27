/** Recognises the answers that Cloudflare gives in place of the coordinator, and says what to do about each. */

export interface CloudflareProblem {
  /** A clause that names the cause. */
  detail: string;
  remedy: string;
  /** An account limit, something that may end by itself within minutes, or something that only an operator ends. */
  kind: "account-limit" | "transient" | "lasting";
}

const ACCOUNT_LIMIT = {
  remedy: "in Cloudflare's dashboard, choose the Workers Paid plan, and raise or remove any spending limit",
  kind: "account-limit",
} as const;
const NEW_NAME_REMEDY =
  "a new name can take minutes to work: run `npm run deploy`, which waits for it and prints the address";

const PROBLEMS = {
  freePlan: {
    detail: "the Cloudflare account has used up the free plan's allowance until 00:00 UTC",
    ...ACCOUNT_LIMIT,
  },
  spendingLimit: { detail: "the Cloudflare account has probably reached a spending limit", ...ACCOUNT_LIMIT },
  challenge: {
    detail: "Cloudflare answers with a bot challenge, which only a browser can pass",
    remedy:
      "in the domain's security settings, turn off Bot Fight Mode, which no rule can skip, and Under Attack mode; if a rule of yours asks for the challenge, exempt this host name",
    kind: "lasting",
  },
  login: {
    detail: "Cloudflare Access asks for a login, which agents and the console cannot give",
    remedy: "turn off Access for this host name, or give its paths /v1 and /healthz a Bypass policy",
    kind: "lasting",
  },
  blocked: {
    detail: "a security setting of the domain at Cloudflare blocks this client",
    remedy: "find the rule among the domain's security events in Cloudflare's dashboard, and exempt this host name",
    kind: "lasting",
  },
  rateLimit: {
    detail: "Cloudflare limits the rate of requests",
    remedy: "exempt this host name from the domain's rate limiting rules, and check the account's daily requests",
    kind: "transient",
  },
  resources: {
    detail: "Cloudflare has ended the request, because the Worker exceeded its CPU time or memory",
    remedy: "try again; if it recurs, choose the Workers Paid plan, because the free plan allows 10 ms of CPU time",
    kind: "transient",
  },
  exception: {
    detail: "the Worker on Cloudflare has thrown an exception",
    remedy: "try again; `npx wrangler tail` shows the exception",
    kind: "transient",
  },
  noWorker: {
    detail: "Cloudflare has no Worker at this address, or not yet",
    remedy: NEW_NAME_REMEDY,
    kind: "transient",
  },
  noOrigin: {
    detail: "Cloudflare reaches neither a Worker nor a server at this address",
    remedy: `${NEW_NAME_REMEDY}. If the coordinator is on your own host, check that it runs and that Cloudflare reaches it`,
    kind: "transient",
  },
  outage: {
    detail: "Cloudflare answers with an error that is not the coordinator's",
    remedy: "try again, and see www.cloudflarestatus.com",
    kind: "transient",
  },
} as const satisfies Record<string, CloudflareProblem>;

/** Cloudflare's own error numbers, which its error pages show besides the HTTP status. */
const BY_NUMBER: Record<string, CloudflareProblem> = {
  1010: PROBLEMS.blocked,
  1015: PROBLEMS.rateLimit,
  1020: PROBLEMS.blocked,
  1027: PROBLEMS.freePlan,
  1042: PROBLEMS.noWorker,
  1101: PROBLEMS.exception,
  1102: PROBLEMS.resources,
  1103: PROBLEMS.spendingLimit,
};
const BY_STATUS: Record<number, CloudflareProblem> = {
  403: PROBLEMS.blocked,
  404: PROBLEMS.noWorker,
  429: PROBLEMS.rateLimit,
};

export interface ResponseHead {
  status: number;
  headers: { get(name: string): string | null | undefined };
}

/** Explains an error response or a redirect. Returns null if it is the coordinator's own, or not Cloudflare's. */
export function explainCloudflareResponse({ status, headers }: ResponseHead, body: string): CloudflareProblem | null {
  // The coordinator's own refusals pass through Cloudflare too, and may quote its errors.
  if (status < 300 || /^\s*\{[^]*"code"\s*:\s*"/.test(body)) return null;
  if (headers.get("cf-mitigated") === "challenge") return PROBLEMS.challenge;
  const isLogin = /\.cloudflareaccess\.com\b|\/cdn-cgi\/access\//.test(headers.get("location") ?? "");
  if (isLogin || headers.get("cf-access-domain")) return PROBLEMS.login;
  // The number follows "error" in plain text, "error_code" in JSON, and tags in HTML.
  const number = /\berror(?:[ _]code)?(?:[\s":]|<[^<>]*>)+(1\d{3}|52\d)\b/i.exec(body)?.[1];
  const isCloudflare = headers.get("server") === "cloudflare" || Boolean(headers.get("cf-ray"));
  const byStatus =
    status >= 520 && status <= 530 ? PROBLEMS.noOrigin : status >= 500 ? PROBLEMS.outage : BY_STATUS[status];
  const problem = BY_NUMBER[number ?? ""] ?? (isCloudflare || number === String(status) ? byStatus : undefined);
  if (!problem) return explainObjectError(body);
  return { ...problem, detail: `${problem.detail} (${number ? `error ${number}` : `status ${status}`})` };
}

/** Explains the error that a Durable Object or its storage throws at a limit of the account. Null for any other. */
export function explainObjectError(message: string): CloudflareProblem | null {
  if (message.includes("spending cap for Durable Objects")) return PROBLEMS.spendingLimit;
  if (!message.includes("Durable Objects free tier")) return null;
  const what = /Exceeded allowed ([a-z ]{1,30}) in /.exec(message)?.[1];
  return { ...PROBLEMS.freePlan, detail: `${PROBLEMS.freePlan.detail}${what ? ` (${what})` : ""}` };
}

/** The remedy if `code`, the error of a connection, is one that a new workers.dev name gives. Otherwise null. */
export function findNewNameRemedy({ hostname }: { hostname: string }, code: string): string | null {
  const isNotReady = /^(ENOTFOUND|EPROTO|ECONNRESET|ERR_SSL_.*|ERR_TLS_CERT_ALTNAME_INVALID)$/.test(code);
  return hostname.endsWith(".workers.dev") && isNotReady ? NEW_NAME_REMEDY : null;
}
