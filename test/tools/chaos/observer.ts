/**
 * An operator who keeps the status page open and types `why`: a process on the hosts' bridge. It prints what it is told as
 * history, and nothing while the coordinator does not answer. Each line of its input is a token.
 */
import { get } from "node:https";
import { join } from "node:path";
import { createInterface } from "node:readline";
import { json } from "node:stream/consumers";
import { setTimeout as pause } from "node:timers/promises";
import type { Status } from "#shared/protocol/api.ts";
import type { Readiness } from "#shared/protocol/readiness.ts";
import { monotonicMs, type Entry } from "./history.ts";

export interface ObserverOptions {
  /** The dataservice's address in the API. */
  url: string;
  /** The checkout whose page computes the headline. */
  sources: string;
  originMs: number;
  ownHeader: string;
}

const { url, sources, originMs, ownHeader } = JSON.parse(process.argv[2] ?? "") as ObserverOptions;
const { computeWriteVerdict } = (await import(join(sources, "worker/web/verdict.ts"))) as {
  computeWriteVerdict: (status: Status) => { tone: string; headline: string };
};
const TIMEOUT_MS = 3_000;

const now = () => monotonicMs() - originMs;
const note = (entry: Entry) => process.stdout.write(`${JSON.stringify(entry)}\n`);
let token = "";

/** Returns null if there is no answer. The run's own coordinator is not verified, because `rotate` replaces its CA. */
function ask<Body>(path: string): Promise<Body | null> {
  const headers = { authorization: `Bearer ${token}`, [ownHeader]: "true" };
  return new Promise((resolve) => {
    get(url + path, { headers, rejectUnauthorized: false, signal: AbortSignal.timeout(TIMEOUT_MS) }, (response) => {
      json(response).then(
        (body) => resolve(response.statusCode === 200 ? (body as Body) : null),
        () => resolve(null),
      );
    }).on("error", () => resolve(null));
  });
}

async function watch<Body>(
  read: () => Promise<Body | null>,
  everyMs: number,
  toEntry: (body: Body, atMs: number) => Entry,
): Promise<void> {
  for (; ; await pause(everyMs)) {
    // The answer is at least as recent as the question.
    const atMs = now();
    const body = token === "" ? null : await read();
    if (body !== null) note(toEntry(body, atMs));
  }
}

createInterface({ input: process.stdin })
  .on("line", (line) => (token = line))
  .on("close", () => process.exit());

await Promise.all([
  watch(
    () => ask<Status>(""),
    1_000,
    (status, atMs) => {
      const { tone, headline } = computeWriteVerdict(status);
      return {
        kind: "headline",
        atMs,
        tone,
        headline,
        problems: (status.problems ?? []).map(({ code, detail }) => `${code}: ${detail}`),
      };
    },
  ),
  watch(
    () => ask<Readiness>("/readiness"),
    2_000,
    ({ successor, detail }, atMs) => ({
      kind: "forecast",
      atMs,
      successor,
      detail,
    }),
  ),
]);
