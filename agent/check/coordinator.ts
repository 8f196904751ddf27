/** Checks how long the coordinator's certificate is valid: after its end no agent can reach the coordinator. */
import { USER_AGENT } from "#shared/domain/version.ts";
import { handshake } from "#shared/net/certificates.ts";
import { isLoopback } from "#shared/net/proxy.ts";
import { fetchBy, mayFollow, urlOf, wayTo, type Way } from "#shared/net/way.ts";
import { zHostView, type HostView } from "#shared/protocol/hosts.ts";
import { zAddress } from "#shared/protocol/wire.ts";
import type { EngineCheck } from "../engine/engine.ts";
import { checkEnd, failing, warning, well } from "../engine/check-result.ts";
import type { AgentConfig } from "../config.ts";
import { Addresses, configuredFor } from "../coordinator/addresses.ts";
import { causeOf, detailOf, UNREACHABLE } from "../coordinator/failures.ts";
import { checkClock } from "./clock.ts";

const TLS_TIMEOUT_MS = 2_000;

/** Empty if no TLS connection comes about: the coordinator's own check reports that. Never rejects. */
export async function checkCertificate(way: Way): Promise<EngineCheck[]> {
  if (way.url.protocol !== "https:") return isLoopback(way.url) ? [] : [UNENCRYPTED];
  const [own] = (await handshake(way, AbortSignal.timeout(TLS_TIMEOUT_MS)).catch(() => null))?.chain ?? [];
  const ending = { consequence: "no agent can connect after that", remedy: "renew it" };
  return own ? [checkEnd("coordinator's certificate", own.validTo, ending)] : [];
}

const UNENCRYPTED = warning(
  "encryption",
  "the coordinator is reached by plain http, so tokens and the peer key cross the network in the clear",
  "type `rex coordinator setup --tls --apply` on its host; then write https into `coordinator`, name a copy of its ca.pem in `ca_file`, and restart the agent (docs/operate/tls.md)",
);

const TIMEOUT_MS = 3_000;

export interface CoordinatorAnswer {
  checks: EngineCheck[];
  /** Null if the coordinator is of an earlier version, refuses this agent or cannot be reached. */
  view: HostView | null;
}

interface Answer {
  status: number;
  body: unknown;
  /** The answering host's clock, and this host's at the middle of the request. */
  clocks: { theirsMs: number; oursMs: number };
}

/** Asks the coordinator that the agent polls, and whether this host reaches its standby. Never rejects. */
export async function askCoordinator(config: AgentConfig): Promise<CoordinatorAnswer> {
  const { current, pair } = new Addresses(config);
  const others = pair.filter(({ url }) => url !== current.url).map((address) => configuredFor(config, address));
  const [{ checks, view }, standby] = await Promise.all([
    askAt(configuredFor(config, current), true),
    Promise.all(others.map(checkStandby)),
  ]);
  return { checks: [...checks, ...standby], view };
}

/** A standby that one member does not reach never takes over. That stops neither this agent nor a failover, so it is a warning. */
async function checkStandby(config: AgentConfig): Promise<EngineCheck> {
  const [name, url] = ["standby coordinator", config.coordinator];
  const remedy = "start it, and let this host reach its port";
  try {
    const { status } = await ask(wayTo(url, config), "healthz");
    return status === 200 ? well(name, `${url} answers`) : warning(name, `${url} answers ${status}`, remedy);
  } catch (error) {
    return warning(name, `${url}: ${reasonOf(error).found}`, remedy);
  }
}

async function askAt(config: AgentConfig, mayBeReferred: boolean): Promise<CoordinatorAnswer> {
  const way = wayTo(config.coordinator, config);
  const healthUrl = urlOf(way, "healthz");
  const hostPath = `v1/dataservices/${config.dataservice}/hosts/${config.host}`;
  const authorization = `Bearer ${config.token}`;
  const certificate = checkCertificate(way);
  const [health, host] = await Promise.allSettled([ask(way, "healthz"), ask(way, hostPath, { authorization })]);
  if (health.status === "rejected") return { checks: [unreachable(healthUrl, health.reason)], view: null };
  const { status, body } = health.value;
  if (status !== 200) {
    const why = problemOf(body)?.detail ?? UNREACHABLE.status.remedy;
    return { checks: [failing("coordinator", `${healthUrl.href} answers ${status}`, why)], view: null };
  }
  const reached = [well("coordinator", `${healthUrl.href} answers ${status}`), ...(await certificate)];
  if (host.status === "rejected") {
    return {
      checks: [...reached, warning("token", `not known whether it is good: ${reasonOf(host.reason).found}`)],
      view: null,
    };
  }
  const other = zAddress.safeParse((host.value.body as { coordinator?: unknown } | null)?.coordinator).data;
  if (other && mayBeReferred && mayFollow(config.coordinator, other.url))
    return askAt(configuredFor(config, other), false);
  const view = host.value.status === 200 ? (zHostView.safeParse(host.value.body).data ?? null) : null;
  const { theirsMs, oursMs } = host.value.clocks;
  const clock = { theirsMs: view?.wallMs ?? theirsMs, oursMs };
  return { checks: [...reached, checkToken(config, host.value), checkClock("the coordinator", clock)], view };
}

async function ask(way: Way, path: string, headers: Record<string, string> = {}): Promise<Answer> {
  const sentMs = Date.now();
  // The token is sent to a coordinator only.
  const response = await fetchBy(way, path, {
    headers: { ...headers, "user-agent": USER_AGENT.agent },
    redirect: "manual",
    signal: AbortSignal.timeout(TIMEOUT_MS),
  });
  const oursMs = (sentMs + Date.now()) / 2;
  const theirsMs = Date.parse(response.headers.get("date") ?? "");
  const body: unknown = await response.json().catch(() => null);
  return { status: response.status, body, clocks: { theirsMs, oursMs } };
}

function unreachable(url: URL, error: unknown): EngineCheck {
  const { found, remedy } = reasonOf(error);
  return failing("coordinator", `${url.href}: ${found}`, remedy);
}

function reasonOf(error: unknown): { found: string; remedy: string } {
  // The system's error, or the deadline's, is wrapped.
  const inner = (error as Error | null)?.cause ?? error;
  const { means, remedy } = UNREACHABLE[causeOf(inner)];
  const what = causeOf(inner) === "timeout" ? `no whole answer came within ${TIMEOUT_MS / 1_000} s` : means;
  return { found: `${what} (${detailOf(inner)})`, remedy };
}

function checkToken({ dataservice, host, token }: AgentConfig, { status, body }: Answer): EngineCheck {
  const name = "token";
  const another = `rex token create agent --host ${host} --service ${dataservice}, then put what it prints into token_file`;
  const problem = problemOf(body);
  if (status === 200) {
    if (token.startsWith("rex_agent_")) return well(name, `good for ${host} in ${dataservice}`);
    return warning(name, "it is the administrator's, which opens everything", another);
  }
  switch (problem?.code ?? "") {
    case "not-found":
      return well(name, "accepted; this coordinator is of a version that does not say for which host");
    case "unauthorized":
      return failing(name, "the coordinator does not know it, or it was revoked", another);
    case "forbidden":
      return failing(name, problem?.detail ?? "", another);
    case "unknown-dataservice":
      return failing(name, problem?.detail ?? "", `rex create ${dataservice} --members ${host},... --primary ...`);
    default:
      return warning(
        name,
        `not known whether it is good: the coordinator answers ${status} ${problem?.detail ?? ""}`.trim(),
      );
  }
}

function problemOf(body: unknown): { code: string; detail: string } | null {
  const { code, detail } = (body ?? {}) as { code?: unknown; detail?: unknown };
  return typeof code === "string" && typeof detail === "string" ? { code, detail } : null;
}
