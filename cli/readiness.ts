/** What `validate` asks for: fresh checks of all hosts, and the expiry of the coordinator's certificate. */
import { CHECK_TIMEOUT_MS } from "#shared/domain/host-check.ts";
import { handshake } from "#shared/net/certificates.ts";
import { isLoopback } from "#shared/net/proxy.ts";
import { wayTo } from "#shared/net/way.ts";
import type { Readiness } from "#shared/protocol/readiness.ts";
import { Failure } from "./failure.ts";
import { poll } from "./poll.ts";
import { startProgress } from "./progress.ts";
import { clientOf, serviceOf, type Session } from "./session.ts";
import type { Settings } from "./settings.ts";
import { counted } from "#shared/domain/plural.ts";

const ASK_EVERY_MS = 300;
/** A check that was running may have to time out first, and then the one that was asked for. */
const MAX_WAIT_MS = 2 * CHECK_TIMEOUT_MS + 10_000;

/** The coordinator says which hosts it still expects, and why the others' results are old. Spec: VALIDATE-2 */
export async function freshReadiness(session: Session): Promise<Readiness> {
  const [client, service] = [clientOf(session), serviceOf(session)];
  const startedMs = performance.now();
  let [hosts, waitedMs] = ["", 0];
  const progress = startProgress(session, () => (hosts === "" ? "asking the coordinator" : `checking ${hosts}`));
  const attempt = async (): Promise<Readiness> => {
    waitedMs = performance.now() - startedMs;
    const readiness = await client.readiness(service);
    // What is pending behind a fresh result was asked for by somebody else.
    const awaited = readiness.checks?.filter(({ isPending, ageMs }) => isPending && (ageMs ?? Infinity) > waitedMs);
    hosts = awaited?.map(({ host }) => host).join(", ") ?? "";
    return readiness;
  };
  const until = (): boolean => hosts === "" || waitedMs > MAX_WAIT_MS;
  try {
    await client.requestChecks(service).catch(unlessOlderCoordinator);
    const readiness = await poll(attempt, { until, intervalMs: ASK_EVERY_MS, signal: session.signal });
    return hosts === "" ? readiness : withTimeout(readiness, hosts);
  } finally {
    progress.stop();
  }
}

export function unlessOlderCoordinator(error: unknown): undefined {
  if (!(error instanceof Failure) || error.parts.code !== "not-found") throw error;
}

function withTimeout(readiness: Readiness, hosts: string): Readiness {
  const detail = `${hosts}: no check has reported within ${MAX_WAIT_MS / 1_000} s.`;
  const finding = { member: null, code: "check-timed-out", detail, remedy: "Run `rex agent --check` there." };
  return { ...readiness, ready: false, findings: [...readiness.findings, finding] };
}

const DAY_MS = 86_400_000;
/** Certificates that renew themselves do so earlier. */
const NEAR_DAYS = 14;

interface Finding {
  member: null;
  code: string;
  detail: string;
  remedy: string;
}

/** The finding for a certificate that ends soon; null if it does not, or if the coordinator is not asked by https. */
export async function certificateFinding(
  { url, requestTimeoutMs }: Pick<Settings, "url" | "requestTimeoutMs">,
  signal: AbortSignal,
  nowMs = Date.now(),
): Promise<Finding | null> {
  if (url?.protocol !== "https:") return null;
  try {
    // Only the date is read here. The requests of the API check whose certificate it is.
    const { chain } = await handshake(wayTo(url), AbortSignal.any([signal, AbortSignal.timeout(requestTimeoutMs)]));
    const leftDays = Math.floor((Date.parse(chain[0]?.validTo ?? "") - nowMs) / DAY_MS);
    if (!(leftDays < NEAR_DAYS)) return null;
    return {
      member: null,
      code: "certificate-ends",
      detail: `The certificate of ${url.host} expires in ${counted(leftDays, "day")}: then no agent reaches the coordinator.`,
      remedy: "Renew it.",
    };
  } catch {
    // The coordinator has just answered. What keeps this second connection from it says nothing about its certificate.
    return null;
  }
}

/** The warning for a console on plain http. Each agent warns of its own connection, unless it is of an earlier version. */
export function plainHttpWarning({ url }: Pick<Settings, "url">): Finding | null {
  if (url?.protocol !== "http:" || isLoopback(url)) return null;
  return {
    member: null,
    code: "plain-http",
    detail: `This console reaches ${url.host} by plain http: its token crosses the network in the clear.`,
    remedy:
      "Run `rex coordinator setup --tls --apply` on the coordinator's host, which then serves https too. Move consoles and agents one by one: docs/operate/tls.md.",
  };
}
