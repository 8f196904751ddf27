/** What Cloudflare answers in the coordinator's place is named, with its remedy. */
import { expect, onTestFinished, test } from "vitest";
import { explainCloudflareResponse } from "#shared/domain/cloudflare.ts";
import { problem } from "#shared/protocol/errors.ts";
import { createClient, noResponseFailure } from "../../../cli/client.ts";
import { CoordinatorClient } from "../../../agent/member/coordinator/client.ts";
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import type { Poll } from "#shared/domain/messages.ts";

const EDGE = { server: "cloudflare" };
const SETTINGS = { token: "token", requestTimeoutMs: 20_000 };

async function serve(status: number, headers: Record<string, string>, body: string): Promise<URL> {
  const server = createServer((_, response) => response.writeHead(status, headers).end(body));
  await once(server.listen(0, "127.0.0.1"), "listening");
  onTestFinished(() => server.close().closeAllConnections());
  return new URL(`http://127.0.0.1:${(server.address() as AddressInfo).port}`);
}

test.each<[string, string, number, Record<string, string>, string]>([
  ["bot challenge", "Bot Fight Mode", 403, { "cf-mitigated": "challenge" }, "<title>Just a moment...</title>"],
  ["asks for a login", "Bypass", 302, { location: "http://127.0.0.1:1/cdn-cgi/access/login/rex?kid=1" }, ""],
  ["CPU time", "Workers Paid", 503, EDGE, "error code: 1102"],
  ["exception", "wrangler tail", 500, EDGE, '<span>Error</span> <span class="cf-error-code">1101</span>'],
  ["until 00:00 UTC (error 1027)", "Workers Paid", 429, EDGE, '{"detail":"x","retryable":true,"error_code":1027}'],
  ["(duration)", "Workers Paid", 500, {}, "Exceeded allowed duration in Durable Objects free tier."],
  ["rate of requests", "rate limiting rules", 429, EDGE, ""],
  ["blocks this client (error 1020)", "security events", 403, EDGE, "error code: 1020"],
  ["no Worker at this address, or not yet (error 1042)", "npm run deploy", 404, {}, "error code: 1042"],
  ["no Worker at this address, or not yet (status 404)", "npm run deploy", 404, EDGE, "There is nothing here yet"],
  ["neither a Worker nor a server", "npm run deploy", 523, {}, "error code: 523"],
  ["not the coordinator's (status 502)", "cloudflarestatus", 502, EDGE, "<html>"],
])(
  "the console and the agent recognise a Cloudflare error page: their message contains '%s', and their remedy '%s'",
  async (detail, remedy, status, headers, body) => {
    const url = await serve(status, headers, body);
    const said = { detail: expect.stringContaining(detail), remedy: expect.stringContaining(remedy) };
    const client = createClient({ ...SETTINGS, url }, new AbortController().signal);
    await expect(client.dataservices()).rejects.toMatchObject({ parts: { code: "coordinator-unavailable", ...said } });
    const agent = new CoordinatorClient({ coordinator: url.href, dataservice: "a", token: "token", timeoutMs: 20_000 });
    onTestFinished(() => agent.close());
    expect(await agent.poll({} as Poll)).toMatchObject({ kind: "unreachable", ...said });
  },
);

test("an error of the coordinator itself or of another proxy is not mistaken for a Cloudflare error", () => {
  const own = JSON.stringify(problem("not-found", "error code: 1042"));
  expect(explainCloudflareResponse({ status: 404, headers: new Headers(EDGE) }, own)).toBeNull();
  expect(explainCloudflareResponse({ status: 403, headers: new Headers({ server: "nginx" }) }, "<html>")).toBeNull();
});

test("the console reports a redirect that is no Cloudflare error without its query string, and does not follow it", async () => {
  const url = await serve(302, { location: "http://127.0.0.1:1/login?state=secret" }, "");
  await expect(createClient({ ...SETTINGS, url }, new AbortController().signal).dataservices()).rejects.toMatchObject({
    parts: { code: "unreachable", detail: expect.stringContaining("redirects to http://127.0.0.1:1/login, ") },
  });
});

test.each(["ENOTFOUND", "EPROTO"])(
  "on the error %s for a workers.dev address, the console advises waiting, because a new name can take minutes",
  (code) => {
    const url = new URL("https://interrex.example.workers.dev");
    const context = { settings: { ...SETTINGS, url }, url, isInterrupted: false, isTimedOut: false };
    const { parts } = noResponseFailure(Object.assign(new Error(code), { code }), {
      ...context,
      request: { method: "POST", path: "" },
    });
    expect(parts.remedy).toContain("a new name can take minutes");
  },
);
