/** Has every host checked, and waits for the results. */
import { setTimeout as delay } from "node:timers/promises";
import { CHECK_TIMEOUT_MS } from "#shared/domain/host-check.ts";
import type { Readiness } from "#shared/protocol/readiness.ts";
import { Failure } from "./failure.ts";
import { startProgress } from "./progress.ts";
import { clientOf, serviceOf, type Session } from "./session.ts";

const ASK_EVERY_MS = 300;
/** A check that was running may have to time out first, and then the one that was asked for. */
const MAX_WAIT_MS = 2 * CHECK_TIMEOUT_MS + 10_000;

/** The coordinator says which hosts it still expects, and why the others' results are old. Spec: VALIDATE-2 */
export async function freshReadiness(session: Session): Promise<Readiness> {
  const [client, service] = [clientOf(session), serviceOf(session)];
  const startedMs = performance.now();
  let label = "asking the coordinator";
  const progress = startProgress(session, () => label);
  try {
    await client.requestChecks(service).catch(unlessOlderCoordinator);
    for (;;) {
      const waitedMs = performance.now() - startedMs;
      const readiness = await client.readiness(service);
      // What is pending behind a fresh result was asked for by somebody else.
      const awaited = readiness.checks?.filter(({ isPending, ageMs }) => isPending && (ageMs ?? Infinity) > waitedMs);
      if (!awaited?.length) return readiness;
      const hosts = awaited.map(({ host }) => host).join(", ");
      if (waitedMs > MAX_WAIT_MS) return withTimeout(readiness, hosts);
      label = `checking ${hosts}`;
      // The next request reports an interruption.
      await delay(ASK_EVERY_MS, undefined, { signal: session.signal }).catch(() => {});
    }
  } finally {
    progress.stop();
  }
}

function unlessOlderCoordinator(error: unknown): void {
  if (!(error instanceof Failure) || error.parts.code !== "not-found") throw error;
}

function withTimeout(readiness: Readiness, hosts: string): Readiness {
  const detail = `${hosts}: no check has reported within ${MAX_WAIT_MS / 1_000} s.`;
  const finding = { member: null, code: "check-timed-out", detail, remedy: "Run `rex agent --check` there." };
  return { ...readiness, ready: false, findings: [...readiness.findings, finding] };
}
