/** Checks that this host reaches the coordinator and its standby, and that its token is accepted. */
import * as z from "zod";
import { type CloudflareProblem, explainCloudflareResponse, findNewNameRemedy } from "#shared/domain/cloudflare.ts";
import { PROTOCOL_VERSION, UPGRADE_COORDINATOR, USER_AGENT } from "#shared/domain/version.ts";
import { inspectCertificates } from "#shared/net/certificates.ts";
import { isLoopback } from "#shared/net/proxy.ts";
import {
  fetchFrom,
  isSafeReferral,
  resolveApiUrl,
  createHttpTarget,
  type HttpTarget,
} from "#shared/net/http-target.ts";
import { zHostView, type HostView } from "#shared/protocol/hosts.ts";
import { STANDBY_CHECK } from "#shared/protocol/readiness.ts";
import {
  failing,
  evaluateRequirements,
  checkCertificateExpiry,
  type Requirement,
  type CheckFinding,
  warning,
  passing,
  type EngineCheck,
} from "../../engine/requirements.ts";
import type { AgentConfig } from "../../config/config.ts";
import { Addresses, configuredFor } from "../../member/coordinator/addresses.ts";
import { classifyFailure, describeFailure, UNREACHABLE } from "../../member/coordinator/failures.ts";
import { type ClockReadings, checkClock } from "./clock.ts";
import { zAddress } from "#shared/domain/wire/common.ts";

export const VERSION_CHECK = "coordinator-version";
const zHealth = z.object({ protocol: z.int() });

const TLS_TIMEOUT_MS = 2_000;
const TIMEOUT_MS = 3_000;

export interface CoordinatorCheckResult {
  checks: EngineCheck[];
  /**
   * What the coordinator tells this host about its dataservice. Null if the coordinator refuses this agent or cannot be reached.
   */
  view: HostView | null;
  /** Whether the coordinator has answered that it does not know this host, its token or its dataservice. */
  isUnknownHost: boolean;
}

interface CoordinatorResponse {
  status: number;
  body: unknown;
  /** Set if Cloudflare has answered in the coordinator's place. */
  cloudflare: CloudflareProblem | null;
  clocks: ClockReadings;
}

/** The results of the requests to one coordinator. */
interface CoordinatorProbe {
  config: AgentConfig;
  way: HttpTarget;
  health: PromiseSettledResult<CoordinatorResponse>;
  /** The result of a request that needs the token. Null unless the coordinator is healthy. */
  host: PromiseSettledResult<CoordinatorResponse> | null;
  /** When the coordinator's certificate expires. Null without TLS. */
  validTo: string | null;
  view: HostView | null;
}

export const COORDINATOR: Requirement<CoordinatorProbe>[] = [
  {
    code: "coordinator",
    must: "the coordinator answers",
    evaluate({ way, health }) {
      const { href } = resolveApiUrl(way, "healthz");
      if (health.status === "rejected") {
        const { found, remedy, hasTimedOut } = explainError(health.reason);
        const newName = findNewNameRemedy(way.url, String(health.reason?.cause?.code ?? health.reason?.code));
        return { ...failing(`${href}: ${found}`, newName ?? remedy), ...(hasTimedOut && { hasTimedOut }) };
      }
      const { status, body, cloudflare } = health.value;
      const found = `${href} answers ${status}`;
      if (cloudflare) return failing(`${found}: ${cloudflare.detail}`, cloudflare.remedy);
      return status === 200 ? passing(found) : failing(found, parseProblem(body)?.detail ?? UNREACHABLE.status.remedy);
    },
  },
  {
    code: VERSION_CHECK,
    line: "coordinator's version",
    must: "the coordinator is not older than this agent",
    evaluate({ health }) {
      const body = health.status === "fulfilled" ? health.value.body : null;
      const protocol = zHealth.safeParse(body).data?.protocol ?? PROTOCOL_VERSION;
      if (protocol >= PROTOCOL_VERSION) return [];
      const found = `it is older than this agent, and would refuse it: it speaks protocol ${protocol}, and this agent ${PROTOCOL_VERSION}`;
      return failing(found, UPGRADE_COORDINATOR);
    },
  },
  {
    code: "coordinator-encryption",
    line: "encryption",
    must: "a coordinator on another host is reached by https",
    evaluate({ way: { url }, host }) {
      if (host === null || url.protocol === "https:" || isLoopback(url)) return [];
      return warning(
        "the coordinator is reached by plain http, so tokens and the peer key cross the network in the clear",
        "run `rex coordinator setup --tls --apply` on its host; then write https into `coordinator`, name a copy of its ca.pem in `ca_file`, and restart the agent (docs/operate/tls.md)",
      );
    },
  },
  {
    code: "coordinator-certificate",
    line: "coordinator's certificate",
    must: "the coordinator's certificate is valid for 30 more days",
    evaluate: ({ validTo }) =>
      validTo ? checkCertificateExpiry(validTo, "no agent can connect after that", "renew it") : [],
  },
  {
    code: "token",
    must: "the coordinator accepts the token, which is this host's own",
    evaluate({ config, host }) {
      if (host?.status === "rejected")
        return warning(`not known whether it is good: ${explainError(host.reason).found}`);
      return host ? checkToken(config, host.value) : [];
    },
  },
  {
    code: "clock-differs",
    line: "clock against the coordinator",
    must: "this host's clock agrees with the coordinator's within 2 s",
    evaluate: ({ host, view }) =>
      host?.status === "fulfilled" ? checkClock({ ...host.value.clocks, ...(view && { theirsMs: view.wallMs }) }) : [],
  },
];

export const STANDBY: Requirement<AgentConfig> = {
  code: STANDBY_CHECK,
  line: "standby coordinator",
  must: "this host reaches the standby coordinator, which otherwise never takes over",
  async evaluate(config) {
    const [url, remedy] = [config.coordinator, "start it, and let this host reach its port"];
    try {
      const { status } = await request(createHttpTarget(url, config), "healthz");
      return status === 200 ? passing(`${url} answers`) : warning(`${url} answers ${status}`, remedy);
    } catch (error) {
      return warning(`${url}: ${explainError(error).found}`, remedy);
    }
  },
};

/** Checks the coordinator that the agent polls, and its standby. Never rejects. */
export async function checkCoordinatorAccess(config: AgentConfig): Promise<CoordinatorCheckResult> {
  const { current, pair } = new Addresses(config);
  const [probe, ...standby] = await Promise.all([
    probeCoordinator(configuredFor(config, current), true),
    ...pair
      .filter(({ url }) => url !== current.url)
      .map((other) => evaluateRequirements([STANDBY], configuredFor(config, other))),
  ]);
  const refusal = probe.host?.status === "fulfilled" ? parseProblem(probe.host.value.body)?.code : undefined;
  return {
    checks: [...(await evaluateRequirements(COORDINATOR, probe, failing)), ...standby.flat()],
    view: probe.view,
    isUnknownHost: refusal === "unauthorized" || refusal === "unknown-member" || refusal === "unknown-dataservice",
  };
}

async function probeCoordinator(config: AgentConfig, mayFollowReferral: boolean): Promise<CoordinatorProbe> {
  const way = createHttpTarget(config.coordinator, config);
  const hostPath = `v1/dataservices/${config.dataservice}/hosts/${config.host}`;
  const authorization = `Bearer ${config.token}`;
  const validTo = fetchCertificateExpiry(way);
  const [health, host] = await Promise.allSettled([request(way, "healthz"), request(way, hostPath, { authorization })]);
  if (health.status === "rejected" || health.value.status !== 200)
    return { config, way, health, host: null, validTo: null, view: null };
  const response = host.status === "fulfilled" ? host.value : null;
  const other = zAddress.safeParse((response?.body as { coordinator?: unknown } | undefined)?.coordinator).data;
  if (other && mayFollowReferral && isSafeReferral(config.coordinator, other.url))
    return probeCoordinator(configuredFor(config, other), false);
  const view = response?.status === 200 ? (zHostView.safeParse(response.body).data ?? null) : null;
  return { config, way, health, host, validTo: await validTo, view };
}

/** Returns when the coordinator's certificate expires, or null if no TLS connection can be made. */
export async function fetchCertificateExpiry(way: HttpTarget): Promise<string | null> {
  if (way.url.protocol !== "https:") return null;
  return (
    (await inspectCertificates(way, AbortSignal.timeout(TLS_TIMEOUT_MS)).catch(() => null))?.chain[0]?.validTo ?? null
  );
}

async function request(
  way: HttpTarget,
  path: string,
  headers: Record<string, string> = {},
): Promise<CoordinatorResponse> {
  const sentMs = Date.now();
  // Redirects are not followed, so that the token is sent only to the coordinator.
  const response = await fetchFrom(way, path, {
    headers: { ...headers, "user-agent": USER_AGENT.agent },
    redirect: "manual",
    signal: AbortSignal.timeout(TIMEOUT_MS),
  });
  const receivedMs = Date.now();
  const theirsMs = Date.parse(response.headers.get("date") ?? "");
  const cloudflare = explainCloudflareResponse(
    response,
    await response
      .clone()
      .text()
      .catch(() => ""),
  );
  const body: unknown = await response.json().catch(() => null);
  return { status: response.status, body, cloudflare, clocks: { sentMs, theirsMs, receivedMs } };
}

function explainError(error: unknown): { found: string; remedy: string; hasTimedOut: boolean } {
  // The system error or the timeout is wrapped in another error, as its `cause`.
  const inner = (error as Error | null)?.cause ?? error;
  const { means, remedy } = UNREACHABLE[classifyFailure(inner)];
  const hasTimedOut = classifyFailure(inner) === "timeout";
  const explanation = hasTimedOut ? `no whole answer came within ${TIMEOUT_MS / 1_000} s` : means;
  return { found: `${explanation} (${describeFailure(inner)})`, remedy, hasTimedOut };
}

function checkToken(
  { dataservice, host, token }: AgentConfig,
  { status, body, cloudflare }: CoordinatorResponse,
): CheckFinding {
  // A rule at Cloudflare may let /healthz pass, and stop the rest.
  if (cloudflare) return (cloudflare.kind === "transient" ? warning : failing)(cloudflare.detail, cloudflare.remedy);
  const newTokenRemedy = `rex token create agent --host ${host} --service ${dataservice}, then put what it prints into token_file`;
  const problem = parseProblem(body);
  if (status === 200) {
    if (token.startsWith("rex_agent_")) return passing(`good for ${host} in ${dataservice}`);
    return warning("it is the administrator's, which opens everything", newTokenRemedy);
  }
  switch (problem?.code ?? "") {
    case "not-found":
      return passing("accepted; this coordinator is of a version that does not say for which host");
    case "unauthorized":
      return failing("the coordinator does not know it, or it was revoked", newTokenRemedy);
    case "forbidden":
      return failing(problem?.detail ?? "", newTokenRemedy);
    case "unknown-dataservice":
      return failing(problem?.detail ?? "", `rex create ${dataservice} --members ${host},... --primary ...`);
    default:
      return warning(`not known whether it is good: the coordinator answers ${status} ${problem?.detail ?? ""}`.trim());
  }
}

function parseProblem(body: unknown): { code: string; detail: string } | null {
  const { code, detail } = (body ?? {}) as { code?: unknown; detail?: unknown };
  return typeof code === "string" && typeof detail === "string" ? { code, detail } : null;
}
