/** The data that `validate` collects: fresh checks of all hosts, and the expiry of the coordinator's certificate. */
import { CHECK_TIMEOUT_MS } from "#shared/domain/host-check.ts";
import type { ProblemCode } from "#shared/domain/problems/meanings.ts";
import { inspectCertificates } from "#shared/net/certificates.ts";
import { isLoopback } from "#shared/net/proxy.ts";
import { createHttpTarget } from "#shared/net/http-target.ts";
import type { Readiness } from "#shared/protocol/readiness.ts";
import { Failure } from "./failure.ts";
import { poll } from "./poll.ts";
import { startProgress } from "./progress.ts";
import { getClient, requireService, type Session } from "./session.ts";
import type { ConsoleSettings } from "./settings.ts";
import { pluralize } from "#shared/domain/plural.ts";

const POLL_INTERVAL_MS = 300;
/**
 * Allows for two check timeouts: one for a check that is already running, and one for the check that this command
 * requests.
 */
const MAX_WAIT_MS = 2 * CHECK_TIMEOUT_MS + 10_000;

/**
 * Requests new checks on all hosts, and waits for the results. The coordinator reports which hosts are still checking.
 * For any other host without a fresh result, it reports why. Spec: VALIDATE-2
 */
export async function fetchFreshReadiness(session: Session): Promise<Readiness> {
  const [client, service] = [getClient(session), requireService(session)];
  const startedMs = performance.now();
  let [hosts, waitedMs] = ["", 0];
  using _ = startProgress(session, () => (hosts === "" ? "asking the coordinator" : `checking ${hosts}`));
  const attempt = async (): Promise<Readiness> => {
    waitedMs = performance.now() - startedMs;
    const readiness = await client.readiness(service);
    // Waits only for hosts that have no result newer than this command. If a host has one and is still pending, it is
    // running a check for another client.
    const awaited = readiness.checks?.filter(({ isPending, ageMs }) => isPending && (ageMs ?? Infinity) > waitedMs);
    hosts = awaited?.map(({ host }) => host).join(", ") ?? "";
    return readiness;
  };
  const until = (): boolean => hosts === "" || waitedMs > MAX_WAIT_MS;
  await client.requestChecks(service).catch(ignoreNotFound);
  const readiness = await poll(attempt, { until, intervalMs: POLL_INTERVAL_MS, signal: session.signal });
  return hosts === "" ? readiness : addTimeoutFinding(readiness, hosts);
}

export function ignoreNotFound(error: unknown): undefined {
  if (!(error instanceof Failure) || error.parts.code !== "not-found") throw error;
}

function addTimeoutFinding(readiness: Readiness, hosts: string): Readiness {
  const detail = `${hosts}: no check has reported within ${MAX_WAIT_MS / 1_000} s.`;
  const finding = { member: null, code: "check-timed-out" as const, detail, remedy: "Run `rex agent --check` there." };
  return { ...readiness, ready: false, findings: [...readiness.findings, finding] };
}

const DAY_MS = 86_400_000;
/**
 * The warning starts this many days before the expiry. Certificates that are renewed automatically are replaced earlier
 * than that.
 */
const EXPIRY_WARNING_DAYS = 14;

interface ConsoleFinding {
  member: null;
  code: ProblemCode;
  detail: string;
  remedy: string;
}

/**
 * Returns an entry for `validate` if the coordinator's certificate expires soon. Returns null if it does not, or if the
 * coordinator's URL is not https.
 */
export async function certificateFinding(
  { url, requestTimeoutMs }: Pick<ConsoleSettings, "url" | "requestTimeoutMs">,
  signal: AbortSignal,
  nowMs = Date.now(),
): Promise<ConsoleFinding | null> {
  if (url?.protocol !== "https:") return null;
  try {
    // Only the expiry date is read here. The API requests verify the certificate.
    const { chain } = await inspectCertificates(
      createHttpTarget(url),
      AbortSignal.any([signal, AbortSignal.timeout(requestTimeoutMs)]),
    );
    const leftDays = Math.floor((Date.parse(chain[0]?.validTo ?? "") - nowMs) / DAY_MS);
    if (!(leftDays < EXPIRY_WARNING_DAYS)) return null;
    return {
      member: null,
      code: "certificate-ends",
      detail: `The certificate of ${url.host} expires in ${pluralize(leftDays, "day")}: then no agent reaches the coordinator.`,
      remedy: "Renew it.",
    };
  } catch {
    // The coordinator has just responded, so a failure of this second connection says nothing about its certificate.
    return null;
  }
}

/**
 * Returns a warning if the console uses plain http. Each agent warns about its own connection, unless it is of an older
 * version.
 */
export function plainHttpWarning({ url }: Pick<ConsoleSettings, "url">): ConsoleFinding | null {
  if (url?.protocol !== "http:" || isLoopback(url)) return null;
  return {
    member: null,
    code: "plain-http",
    detail: `This console reaches ${url.host} by plain http: its token crosses the network in the clear.`,
    remedy:
      "Run `rex coordinator setup --tls --apply` on the coordinator's host, which then serves https too. Move consoles and agents one by one: docs/operate/tls.md.",
  };
}
