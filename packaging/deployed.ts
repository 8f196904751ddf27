/** Waits until a coordinator that was just deployed answers at its address. A new name takes minutes to work. */
import { explainCloudflareResponse } from "#shared/domain/cloudflare.ts";
import { computePauseMs } from "#shared/domain/pauses.ts";
import { canBeToken } from "#shared/domain/secret-text.ts";
import { createHttpTarget, fetchFrom } from "#shared/net/http-target.ts";
import { buildHeaders } from "../cli/client.ts";
import { poll } from "../cli/poll.ts";

const REQUEST_TIMEOUT_MS = 10_000;
const PAUSE_MS = { min: 1_000, max: 10_000 };
const PROGRESS_EVERY_MS = 15_000;
const WAIT_LONGER = "a new name can take longer: run `npm run deploy` again, which keeps the secrets and waits again";

export interface WaitOptions {
  waitMs: number;
  say: (line: string) => void;
  /** The secrets that were just uploaded. The Worker may answer without them for some seconds. */
  uploaded: readonly string[];
  /** The administrator's token, which is tried if it is given. */
  token?: string | undefined;
}

/** What stands in the way. Null if the coordinator answers. */
export type Answer = {
  detail: string;
  remedy: string;
  /** Waiting does not help. */
  isFinal?: boolean;
  unusableSecret?: string;
  isTokenRefused?: boolean;
} | null;

export async function waitForCoordinator(url: string, options: WaitOptions): Promise<Answer> {
  const { waitMs, say } = options;
  const startedMs = performance.now();
  const waitedMs = (): number => performance.now() - startedMs;
  let saidMs = -Infinity;
  const attempt = async (): Promise<Answer> => {
    const answer = await ask(url, options).catch((error: NodeJS.ErrnoException): Answer => {
      const cause = error.name === "AbortError" ? "timeout" : error.message.split("\n")[0];
      return { detail: `${url} cannot be reached (${cause})`, remedy: WAIT_LONGER };
    });
    if (answer && !answer.isFinal && waitedMs() - saidMs >= PROGRESS_EVERY_MS) {
      saidMs = waitedMs();
      say(`Waiting (${Math.round(saidMs / 1_000)} s of ${waitMs / 1_000} s): ${answer.detail}`);
    }
    return answer;
  };
  const answer = await poll(attempt, {
    until: (each) => each === null || each.isFinal === true,
    intervalMs: () => computePauseMs(waitedMs(), PAUSE_MS.min, PAUSE_MS.max),
    endMs: startedMs + waitMs,
  });
  if (answer === null) say("It answers.");
  return answer;
}

async function ask(url: string, { uploaded, token }: WaitOptions): Promise<Answer> {
  const health = await get(url, "/healthz", null);
  if (!/^\{"status":"ok","protocol":\d+\}$/.test(health.text)) return explain(url, health, uploaded);
  if (token === undefined) return null;
  const list = canBeToken(token) ? await get(url, "/v1/dataservices", token) : null;
  if (list && !list.text.includes('"code":"unauthorized"'))
    return list.response.ok ? null : explain(url, list, uploaded);
  const isFinal = !uploaded.includes("ADMIN_TOKEN");
  return { detail: `${url} does not accept the token`, remedy: WAIT_LONGER, isFinal, isTokenRefused: isFinal };
}

function explain(url: string, { response, text }: Received, uploaded: readonly string[]): Answer {
  const cloudflare = explainCloudflareResponse(response, text);
  if (cloudflare)
    return { ...cloudflare, detail: `${url}: ${cloudflare.detail}`, isFinal: cloudflare.kind !== "transient" };
  const secret = /"detail":"the Worker secret (ADMIN_TOKEN|SECRET) /.exec(text)?.[1];
  if (secret) {
    const isFinal = !uploaded.includes(secret);
    const detail = `the Worker has no usable ${secret}`;
    return { detail, remedy: WAIT_LONGER, isFinal, ...(isFinal && { unusableSecret: secret }) };
  }
  const said = /"detail":"([^"]*)"/.exec(text)?.[1] ?? "that is not the coordinator's answer";
  return { detail: `${url} answers with status ${response.status}: ${said}`, remedy: WAIT_LONGER };
}

interface Received {
  response: Response;
  text: string;
}

async function get(url: string, path: string, token: string | null): Promise<Received> {
  const response = await fetchFrom(createHttpTarget(url), path, {
    headers: buildHeaders(token, { method: "GET", path }),
    redirect: "manual",
    signal: AbortSignal.timeout(REQUEST_TIMEOUT_MS),
  });
  return { response, text: await response.text() };
}
