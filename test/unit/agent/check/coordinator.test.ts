/** What `--check` makes of a coordinator's answers, and of none. */
import { once } from "node:events";
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { createServer, type Server } from "node:http";
import { createServer as createSecureServer } from "node:https";
import type { AddressInfo } from "node:net";
import os, { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, beforeAll, expect, onTestFinished, test, vi } from "vitest";
import { createHttpTarget } from "#shared/net/http-target.ts";
import { problem, type ErrorCode } from "#shared/protocol/errors.ts";
import type { HostView } from "#shared/protocol/hosts.ts";
import { agentChecks, formatChecks } from "../../../../agent/tools/check/check.ts";
import { fetchCertificateExpiry } from "../../../../agent/tools/check/coordinator.ts";
import { checkResults } from "../../../../agent/tools/check/results.ts";
import { type CheckJson, checkToJson, checkCertificateExpiry } from "../../../../agent/engine/requirements.ts";
import { readConfig, type AgentConfig } from "../../../../agent/config/config.ts";
import { Addresses } from "../../../../agent/member/coordinator/addresses.ts";
import { EXPIRED, GOOD } from "../certificates.ts";
import { asAgent, KEY, listenOn } from "../peer/asking.ts";

const TOKEN = "rex_agent_alpha_0123456789ab_secret";

let directory: string;
let coordinator: Server;
/** What the route for one host answers. */
let answer: { status: number; body: unknown };
let protocol: number | undefined;
let asked: (string | undefined)[] = [];

beforeAll(async () => {
  directory = mkdtempSync(join(tmpdir(), "interrex-check-"));
  coordinator = createServer((request, response) => {
    asked.push(request.headers.authorization);
    const isHealth = request.url === "/healthz";
    response.statusCode = isHealth ? 200 : answer.status;
    response.end(JSON.stringify(isHealth ? { status: "ok", protocol } : answer.body));
  });
  coordinator.listen(0, "127.0.0.1");
  await once(coordinator, "listening");
});

afterAll(() => {
  coordinator.closeAllConnections();
  coordinator.close();
  rmSync(directory, { recursive: true, force: true });
});

function configured(port = (coordinator.address() as AddressInfo).port, token = TOKEN): AgentConfig {
  const lines = [
    'dataservice = "alpha"',
    'host = "app1"',
    `coordinator = "http://127.0.0.1:${port}"`,
    `token = "${token}"`,
    'state_directory = "state"',
    "[connector]",
    "port = 6432",
  ];
  const path = join(directory, "agent.toml");
  writeFileSync(path, lines.join("\n"), { mode: 0o600 });
  return readConfig(path);
}

async function checked(name: string, config = configured()): Promise<CheckJson | undefined> {
  const checks = await agentChecks(config);
  expect(JSON.stringify(checks)).not.toContain(config.token);
  return checks.map(checkToJson).find((check) => check.name === name);
}

const view = (wallMs: number): HostView => ({
  peerKey: "key",
  host: "app1",
  isMember: false,
  wallMs,
  durability: "async",
  members: [],
});
const refusal = (code: ErrorCode, detail: string) => {
  const body = problem(code, detail);
  return { status: body.status, body };
};

test("--check reports a valid agent token as ok, and contacts the coordinator both with and without that token", async () => {
  answer = { status: 200, body: { ...view(Date.now()), saidByLaterVersions: 1 } };
  asked = [];
  expect(await checked("token")).toMatchObject({ level: "ok", detail: "good for app1 in alpha" });
  expect(new Set(asked)).toEqual(new Set([`Bearer ${TOKEN}`, undefined]));
});

test.each([
  ["another host's", refusal("forbidden", "the token belongs to 'db1'"), "fail", /belongs to 'db1': rex token create/],
  ["forged or revoked", refusal("unauthorized", "no"), "fail", /does not know it, or it was revoked/],
  ["for an unknown dataservice", refusal("unknown-dataservice", "'alpha' does not exist"), "fail", /rex create alpha/],
  ["at a coordinator that lacks the endpoint", refusal("not-found", "no route"), "ok", /does not say for which host/],
  ["blocked by Cloudflare", { status: 403, body: { error_code: 1_020 } }, "fail", /blocks this client.*exempt/],
  ["at a coordinator that answers 502", { status: 502, body: null }, "warning", /answers 502/],
])(
  "--check says whether the coordinator accepts the agent's token, and why not, if the token is: %s",
  async (_, its, level, detail) => {
    answer = its;
    expect(await checked("token")).toMatchObject({
      level,
      ok: level !== "fail",
      detail: expect.stringMatching(detail),
    });
  },
);

test("--check warns, but does not fail, if the agent is configured with the administrator's token", async () => {
  answer = { status: 200, body: view(Date.now()) };
  expect(await checked("token", configured(undefined, "all-the-rights"))).toMatchObject({ level: "warning", ok: true });
});

test("a coordinator that would refuse this agent's protocol fails the check, but a newer one passes", async () => {
  onTestFinished(() => void (protocol = undefined));
  answer = { status: 200, body: view(Date.now()) };
  protocol = 6;
  expect(await checked("coordinator's version")).toMatchObject({
    level: "fail",
    detail: expect.stringMatching(/older than this agent.*rex coordinator setup --apply.*npm run deploy/),
  });
  protocol = 1_000;
  expect(await checked("coordinator's version")).toBeUndefined();
});

test("a wrong clock is reported with its offset", async () => {
  answer = { status: 200, body: view(Date.now() - 60_000) };
  const clock = await checked("clock against the coordinator");
  expect(clock).toMatchObject({ level: "warning", detail: expect.stringContaining("60 s ahead") });
});

test("--check contacts the other members' agents, and warns of one that is unreachable", async () => {
  const agent = await listenOn(createSecureServer(asAgent("db1"), (_request, response) => response.end()));
  onTestFinished(agent.close);
  const here = { host: "127.0.0.1", port: agent.port };
  const members = [
    { member: "db1", role: "primary", server: null, agent: here },
    { member: "db2", role: "replica", server: null, agent: { ...here, port: 1 } },
    { member: "db3", role: "replica", server: null, agent: null },
  ] as const;
  answer = { status: 200, body: { ...view(Date.now()), members, peerKey: KEY } };
  const checks = await agentChecks(configured());
  const levels = checks.flatMap(({ name, level }) => (/db\d/.test(name) ? [`${name}: ${level}`] : []));
  expect(levels).toEqual(["agent of db1: ok", "agent of db2: warning", "clock against db1: ok"]);
});

test("a refused connection to the coordinator is reported with its cause", async () => {
  const closed = createServer();
  closed.listen(0, "127.0.0.1");
  await once(closed, "listening");
  const { port } = closed.address() as AddressInfo;
  closed.close();
  await once(closed, "close");
  const found = await checked("coordinator", configured(port));
  expect(found).toMatchObject({
    ok: false,
    detail: expect.stringMatching(/nobody listens at its address.*: start it/),
  });
});

test("if the coordinator accepts the connection but never answers, --check shows what it is waiting for, and fails after 3 s", async () => {
  const silent = createServer(() => {});
  silent.listen(0, "127.0.0.1");
  await once(silent, "listening");
  const awaited: string[] = [];
  const checks = await agentChecks(configured((silent.address() as AddressInfo).port), (parts) =>
    awaited.push(...parts),
  );
  silent.closeAllConnections();
  silent.close();
  expect(awaited).toContain("the coordinator");
  expect(checks.at(-1)).toMatchObject({
    name: "coordinator",
    ok: false,
    found: expect.stringContaining("within 3 s"),
  });
});

// Spec: VALIDATE-2
test.for([
  [0, "fail"],
  [1_000, "warning"],
] as const)(
  "on a host with a load average of %i, a timeout of the coordinator is reported by the check at the level '%s'",
  async ([load, level]) => {
    const silent = createServer(() => {}).listen(0, "127.0.0.1");
    await once(silent, "listening");
    const loadavg = vi.spyOn(os, "loadavg").mockReturnValue([load, load, load]);
    onTestFinished(() => loadavg.mockRestore());
    const config = configured((silent.address() as AddressInfo).port);
    const check = () => checkResults({ config, configPath: join(directory, "agent.toml"), isAhead: true });
    expect(await check()).toContainEqual(expect.objectContaining({ code: "coordinator", level }));
    silent.closeAllConnections();
    await once(silent.close(), "close");
    expect(await check()).toContainEqual(expect.objectContaining({ code: "coordinator", level: "fail" }));
  },
);

test.each([
  ["that is valid for years", GOOD, "ok"],
  ["that has expired", EXPIRED, "warning"],
])(
  "--check warns of the coordinator's certificate only if it has expired: a certificate %s",
  async (_, certificate, level) => {
    const secured = createSecureServer(certificate);
    secured.listen(0, "127.0.0.1");
    await once(secured, "listening");
    const url = new URL(`https://127.0.0.1:${(secured.address() as AddressInfo).port}/healthz`);
    const validTo = await fetchCertificateExpiry(createHttpTarget(url));
    expect(validTo && checkCertificateExpiry(validTo, "harm", "remedy")).toMatchObject({ level });
    secured.close();
  },
);

test("failures and warnings are printed first, each with its remedy below", () => {
  const shown = formatChecks([
    { code: "a", name: "a", level: "ok", ok: true, found: "fine" },
    { code: "b", name: "b", ok: true, level: "warning", found: "slow", remedy: "buy another" },
    { code: "c", name: "c", level: "fail", ok: false, found: "broken: fix it" },
  ]);
  expect(shown).toBe(`FAIL  c: broken: fix it
WARN  b: slow
      -> buy another
ok    a: fine

1 FAIL (stops a failover, or the agent), 1 WARN (hurts one), 1 ok
`);
});

test("--check warns of a standby coordinator that does not answer", async () => {
  answer = { status: 200, body: view(Date.now()) };
  const standby = createServer(({ socket }) => socket.destroy()).listen(0, "127.0.0.1");
  await once(standby, "listening");
  const config = configured();
  onTestFinished(() => {
    standby.close();
    rmSync(config.state_directory, { recursive: true });
  });
  const [own, other] = [coordinator, standby].map((server) => ({
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    ca: null,
  }));
  mkdirSync(config.state_directory, { recursive: true });
  new Addresses(config).learn(own!, { id: 1, addresses: [own!, other!] });
  expect(await checked("standby coordinator", config)).toMatchObject({ level: "warning" });
});

test("--check says so if Cloudflare blocks the coordinator because of a spending limit", async () => {
  const blocked = createServer((_, response) => response.writeHead(429).end("error code: 1103")).listen(0, "127.0.0.1");
  onTestFinished(() => blocked.close().closeAllConnections());
  await once(blocked, "listening");
  const check = await checked("coordinator", configured((blocked.address() as AddressInfo).port));
  expect(check?.detail).toContain("spending limit (error 1103)");
});
