/** `rex coordinator check` against a real coordinator, directly and through proxies that delay or cut. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { createServer, type IncomingMessage, request, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";
import { buildCheckDataserviceName } from "#shared/domain/coordinator-check.ts";
import type { Dataservices } from "#shared/protocol/api.ts";
import type { CheckReport } from "../../../cli/check/render.ts";
import type { Client } from "../../../cli/client.ts";
import { clientFor, RealCoordinator } from "../../support/harness/coordinator.ts";
import { QUICK_REX, runRex } from "../../support/harness/rex.ts";

const LONG_MS = 180_000;
const SOON = { timeout: 60_000, interval: 100 };
const ONE_MEMBER = { members: [{ name: "db1" }], primary: "db1" };
/** A short lease, and so much patience with polls that a busy machine fits. */
const ALPHA = { ttlMs: 6_000, pollMs: 200, pollTimeoutMs: 1_800, suspicionMs: 4_000 };

let scratch: string;
let coordinator: RealCoordinator;
let client: Client;

beforeAll(async () => {
  scratch = mkdtempSync(join(tmpdir(), "interrex-check-"));
  coordinator = await RealCoordinator.start(scratch);
  client = clientFor(coordinator.url, coordinator.adminToken, new AbortController().signal);
  await client.create({ name: "alpha", ...ONE_MEMBER, settings: ALPHA });
}, LONG_MS);

afterAll(async () => {
  await coordinator.end();
  rmSync(scratch, { recursive: true });
});

const accessTo = (url = coordinator.url, token = coordinator.adminToken) => ({
  REX_URL: url,
  REX_TOKEN: token,
  HOME: scratch,
});
const rex = (words: string, environment = accessTo()) => runRex(words.split(" "), { environment, timeoutMs: LONG_MS });

async function ask(path: string, method = "GET"): Promise<string> {
  const headers = { authorization: `Bearer ${coordinator.adminToken}` };
  return (await fetch(coordinator.url + path, { method, headers })).text();
}

const ofChecks = async () => (JSON.parse(await ask("/v1/dataservices?checks=true")) as Dataservices).dataservices;

async function check(words: string, url?: string) {
  const { status, stdout, stderr } = await rex(`coordinator check --json --duration 1s ${words}`, accessTo(url));
  expect(stderr).toBe("");
  const report = JSON.parse(stdout) as CheckReport;
  return { status, report, lines: Object.fromEntries(report.lines.map((line) => [line.code, line])) };
}

type Meddle = (asked: IncomingMessage, answer: ServerResponse, pass: () => void) => unknown;

/** The coordinator under the prefix /rex. */
async function proxy(meddle: Meddle): Promise<string> {
  const server = createServer((asked, answer) => {
    meddle(asked, answer, () => {
      const { method, headers, url = "" } = asked;
      const onward = request(coordinator.url + url.slice("/rex".length), { method, headers }, (theirs) => {
        theirs.on("error", () => answer.destroy()).pipe(answer.writeHead(theirs.statusCode ?? 502, theirs.headers));
      });
      answer.on("close", () => onward.destroy());
      asked.pipe(onward.on("error", () => answer.destroy()));
    });
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  onTestFinished(() => server.close().closeAllConnections());
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}/rex`;
}

const isPoll = ({ url }: IncomingMessage) => url?.endsWith("/poll") === true;

test(
  "a successful coordinator check simulates two failovers, deletes an earlier check's dataservice, and leaves nothing behind",
  { timeout: LONG_MS },
  async () => {
    const leftover = buildCheckDataserviceName(Date.now() - 2 * 3_600_000, "00ff");
    await client.create({ name: leftover, ...ONE_MEMBER });
    const before = await client.events("alpha", 0);
    const { status, report, lines } = await check("--like alpha --location weur");
    expect(report.lines.filter(({ verdict }) => verdict === "failed")).toEqual([]);
    expect(status).toBe(0);
    expect(lines["succession"]?.detail).toMatch(
      /^db1 in epoch 1, (db[23]) in epoch 2, (?!\1)db[23] in epoch 3; never two leases at once$/,
    );
    expect(Object.fromEntries(report.lines.map(({ code, latency }) => [code, latency?.limitMs]))).toEqual({
      "first-poll": 3_600,
      poll: 1_800,
      renewal: 1_800,
      "lease-age": 5_000,
      silence: 4_000,
      "server-killed": 30_000,
      "host-lost": 36_500,
      "event-stream": 3_600,
    });
    expect(report.leftovers).toEqual([{ name: leftover, isDeleted: true }]);
    expect(await ofChecks()).toEqual([]);
    expect(await client.events("alpha", 0)).toEqual(before);
    expect(await ask("/v1/dataservices")).not.toContain("rex-check");
    const levels = readFileSync(join(scratch, "coordinator.log"), "utf8").match(/\w+(?= rex-check-)/g);
    expect(new Set(levels)).toEqual(new Set(["INFO"]));
  },
);

test(
  "slow polls fail the coordinator check, and the printed remedy is a valid command",
  { timeout: LONG_MS },
  async () => {
    const url = await proxy((asked, _, pass) => (isPoll(asked) ? setTimeout(pass, 620) : pass()));
    const { status, report, lines } = await check("--timing default", url);
    expect([status, report.verdict, lines["poll"]?.verdict]).toEqual([1, "failed", "failed"]);
    expect(lines["poll"]?.latency?.marginMs).toBeLessThan(0);
    expect(await ofChecks()).toEqual([]);

    const [, remedy = ""] = /`rex (set poll_timeout_ms [^`]+)`/.exec(lines["poll"]?.remedy ?? "") ?? [];
    await client.create({ name: "beta", ...ONE_MEMBER });
    onTestFinished(async () => void (await ask("/v1/dataservices/beta?confirm=beta", "DELETE")));
    expect(await rex(`--service beta ${remedy}`)).toMatchObject({ status: 0 });
    expect((await client.settings("beta")).pollTimeoutMs).toBeGreaterThan(620);
  },
);

test(
  "dropped polls fail the coordinator check, and a dropped event stream is a warning",
  { timeout: LONG_MS },
  async () => {
    let polls = 0;
    const url = await proxy((asked, answer, pass) => {
      const isCut = isPoll(asked) ? (polls += 1) % 6 === 0 : asked.url?.includes("/events/stream");
      return isCut ? answer.destroy() : pass();
    });
    const { status, stdout } = await rex("coordinator check --like alpha --duration 1s", accessTo(url));
    expect(stdout).toMatch(/^FAILED +lost polls: \d+ of \d+; the last: the connection was cut/m);
    expect(stdout).toMatch(/^WARNING +event on a held request: it was cut/m);
    expect(stdout).toContain("does NOT fit the settings of 'alpha'.");
    expect(status).toBe(1);
    expect(await ofChecks()).toEqual([]);
  },
);

test(
  "the coordinator check's temporary dataservice is hidden from other users, and an interrupt deletes it",
  { timeout: LONG_MS },
  async () => {
    const env = { ...process.env, ...accessTo() };
    const child = spawn(process.execPath, [QUICK_REX, "coordinator", "check", "--duration", "10min"], { env });
    onTestFinished(() => void child.kill("SIGKILL"));
    let said = "";
    child.stderr.setEncoding("utf8").on("data", (text: string) => (said += text));
    await expect.poll(() => said, SOON).toContain("measuring polls");
    expect(await ofChecks()).toHaveLength(1);

    const metrics = await ask("/metrics");
    for (const text of [metrics, (await rex("ls --json")).stdout, (await rex("coordinator backup -")).stdout]) {
      expect(text).toContain("alpha");
      expect(text).not.toContain("rex-check");
    }

    child.kill("SIGINT");
    expect(await once(child, "close")).toEqual([1, null]);
    expect(said).toContain("ERROR: the check was interrupted (interrupted)");
    expect(await ofChecks()).toEqual([]);
  },
);

test(
  "the coordinator check reports wrong options, tokens or addresses before it creates anything",
  { timeout: LONG_MS },
  async () => {
    const { token } = await client.createToken("alpha", { kind: "operator" });
    const older = await proxy((_, answer) => answer.end('{"status":"ok","protocol":3}'));
    const other = await proxy((_, answer) => answer.end("<html>"));
    const cases: [string, ReturnType<typeof accessTo>, RegExp][] = [
      ["", accessTo(other), /not JSON \(unexpected-answer\)\n {2}check --url/],
      ["", accessTo(older), /older than this rex.*\(unsupported-protocol\)/],
      ["", accessTo(undefined, "not-the-administrators-token"), /\(unauthorized\)/],
      ["", accessTo(undefined, token), /\(forbidden\)\n.*administrator's token/],
      [" --like gamma", accessTo(), /\(unknown-dataservice\)\n {2}check --like/],
      [" --timing quick", accessTo(), /give one of fast, medium, default, distant, economy/],
      [" --port 1", accessTo(), /check takes no --port/],
    ];
    for (const [words, access, error] of cases) {
      const ended = await rex(`coordinator check${words}`, access);
      expect(ended).toEqual({ status: 1, stdout: "", stderr: expect.stringMatching(error) });
    }
    expect(await ofChecks()).toEqual([]);
  },
);
