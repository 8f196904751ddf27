/** A real coordinator that speaks TLS, with the console and an agent as its clients. */
import { execFile, spawn, type ChildProcess } from "node:child_process";
import { X509Certificate } from "node:crypto";
import { once } from "node:events";
import { cpSync, mkdtempSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import { createServer, request } from "node:http";
import { Agent, get } from "node:https";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, afterEach, beforeAll, expect, onTestFinished, test } from "vitest";
import { getFingerprint, inspectCertificates } from "#shared/net/certificates.ts";
import { createHttpTarget } from "#shared/net/http-target.ts";
import { parseJoin, type Join } from "#shared/protocol/join.ts";
import { fetchCa } from "../../../agent/member/coordinator/fetch-ca.ts";
import { AUTHORITY, ELSEWHERE, EXPIRED, GOOD } from "../../unit/agent/certificates.ts";
import { egressProxy } from "../../unit/agent/coordinator/egress-proxy.ts";
import { ROOT } from "../../support/runner/suites.ts";

const REX = join(ROOT, "cli", "rex.mjs");
const SOON = { timeout: 60_000, interval: 100 };

let scratch: string;
const children: ChildProcess[] = [];
const at = (...names: string[]): string => join(scratch, ...names);

beforeAll(() => void (scratch = mkdtempSync(join(tmpdir(), "interrex-tls-"))));
afterEach(endAll);
afterAll(() => rmSync(scratch, { recursive: true }));

async function endAll(): Promise<void> {
  const running = children.splice(0).filter(({ exitCode, signalCode }) => exitCode === null && signalCode === null);
  for (const child of running) child.kill();
  await Promise.all(running.map((child) => once(child, "exit")));
}

function start(...words: string[]): { child: ChildProcess; said: () => string } {
  const child = spawn(process.execPath, [REX, ...words], { stdio: ["ignore", "pipe", "pipe"] });
  children.push(child);
  let said = "";
  for (const stream of [child.stdout, child.stderr])
    stream.setEncoding("utf8").on("data", (text: string) => (said += text));
  return { child, said: () => said };
}

async function coordinator(folder: string, ...words: string[]) {
  const { child, said } = start("coordinator", "--data", at(folder), "--port", "0", ...words);
  await expect.poll(said, SOON).toMatch(/Coordinator answers at https:\S+; /);
  const url = /https:[^;]+/.exec(said())?.[0] ?? "";
  const rex = (...typed: string[]) =>
    new Promise<{ status: unknown; stdout: string; stderr: string }>((end) => {
      const access = ["--url", url, "--token-file", at(folder, "secrets.json"), "--timeout", "60"];
      const env = { PATH: process.env["PATH"], HOME: scratch };
      execFile(process.execPath, [REX, ...access, ...typed], { env }, (error, stdout, stderr) =>
        end({ status: error?.code ?? 0, stdout, stderr }),
      );
    });
  return { child, said, url, rex };
}

function joinIn(text: string): Join {
  const parsed = parseJoin(text);
  if ("refusal" in parsed) throw new Error(parsed.refusal);
  return parsed;
}

const shownBy = async (url: string) =>
  (await inspectCertificates(createHttpTarget(url), AbortSignal.timeout(60_000))).chain;

test("a host joins a coordinator through a proxy and trusts its private CA, which stays the same when the coordinator's folder is moved", async () => {
  const { url, rex, said } = await coordinator("own", "--tls-name", "rex.test,fd00::7");
  const trusting = ["--ca-file", at("own", "ca.pem")];
  expect(await rex("--service", "alpha", "ls")).toMatchObject({
    status: 1,
    stderr: expect.stringContaining("--ca-file"),
  });
  const refusal = await fetch(`${url.replace("https", "http")}/healthz`);
  expect([refusal.status, await refusal.text()]).toEqual([400, expect.stringContaining("https://")]);
  const [own] = await shownBy(url);
  expect([own?.checkHost("rex.test"), own?.checkIP("fd00::7"), own?.ca]).toEqual(["rex.test", "fd00::7", false]);
  expect(statSync(at("own", "ca-key.pem")).mode & 0o777).toBe(0o600);

  const { stdout } = await rex(
    ...trusting,
    ..."create alpha --members db1,db2 --primary db1 --routers app1 --join".split(" "),
  );
  expect(stdout).toMatch(/^db1 rex_join_\S+\ndb2 rex_join_\S+\napp1 rex_join_\S+\n$/);
  const line = joinIn(stdout.split("\n")[2] ?? "");
  expect(line).toMatchObject({ coordinator: url, dataservice: "alpha", host: "app1" });

  const proxy = await egressProxy();
  const ca = await fetchCa(line.coordinator, line.fingerprint ?? "");
  writeFileSync(at("ca.pem"), ca);
  // Only the proxy knows this name.
  const keys = {
    dataservice: "alpha",
    host: "app1",
    token: line.token,
    coordinator: url.replace("127.0.0.1", "rex.test"),
  };
  const more = { ca_file: "ca.pem", proxy: proxy.url, state_directory: "state" };
  const lines = Object.entries({ ...keys, ...more }).map(([key, value]) => `${key} = "${value}"`);
  writeFileSync(at("agent.toml"), [...lines, "[connector]", "port = 0"].join("\n"), { mode: 0o600 });
  const agent = start("agent", "--config", at("agent.toml"));
  await expect.poll(agent.said, SOON).toMatch(/coordinator answers/i);
  // No dataservice is named. The agent's check reports through the proxy too.
  const { checks } = JSON.parse((await rex(...trusting, "validate", "--json")).stdout) as { checks: unknown[] };
  expect(checks).toContainEqual(expect.objectContaining({ host: "app1", ageMs: expect.any(Number) }));
  expect(agent.said()).not.toContain("p%40ss");

  const added = await rex(
    ...trusting,
    "-e",
    "member add db3 --join; router add app2 --join --expires 2d; token create agent --host db1 --join --json; token create agent --host db2",
  );
  const [member = "", router = "", json = "", bare] = added.stdout.split("\n");
  const made = JSON.parse(json) as { token: string; join: string };
  expect([member, router, made.join].map((text) => joinIn(text).host)).toEqual(["db3", "app2", "db1"]);
  expect([joinIn(made.join).token, bare]).toEqual([made.token, expect.stringMatching(/^rex_agent_\w+$/)]);
  const listed = (await rex(...trusting, "token", "ls")).stdout;
  expect([/ app2 .* expires /.test(listed), / app1 .* expires /.test(listed)]).toEqual([true, false]);
  expect(listed).toMatch(new RegExp(`^${made.token.split("_")[3]} agent db1 \\S+ \\S+ UTC$`, "m"));
  await expect.poll(said, SOON).toMatch(/Z NOTICE alpha: .* added the member db3\.\n/);

  const following = start("--url", url, "--token-file", at("own", "secrets.json"), ...trusting, "events", "--follow");
  await expect.poll(following.said, SOON).toContain("db3");
  const two = await rex(...trusting, "-e", "router add app3; create beta --members db1 --primary db1; ls");
  expect(two).toMatchObject({
    status: 1,
    stderr: expect.stringContaining("no dataservice is named, and there are alpha, beta"),
  });
  await expect.poll(following.said, SOON).toContain("app3");

  await endAll();
  cpSync(at("own"), at("moved"), { recursive: true });
  const moved = await coordinator("moved", "--tls");
  expect(await fetchCa(moved.url, line.fingerprint ?? "")).toBe(ca);
  const [again] = await shownBy(moved.url);
  expect(own && again?.publicKey.equals(own.publicKey)).toBe(true);
  rmSync(at("own", "ca-key.pem"));
  const keyless = start("coordinator", "--data", at("own"), "--port", "0", "--tls");
  await expect.poll(keyless.said, SOON).toContain("ca-key.pem is missing: restore it");
});

test("a coordinator loads the operator's renewed certificate while a connection is open, and serves plain http beside https", async () => {
  const put = ({ cert, key }: typeof GOOD, chain = AUTHORITY): void => {
    writeFileSync(at("cert.pem"), cert + chain);
    writeFileSync(at("key.pem"), key);
  };
  put(GOOD, "");
  writeFileSync(at("authority.pem"), AUTHORITY);
  const files = ["--tls-cert", at("cert.pem"), "--tls-key", at("key.pem")];
  const { url, rex, said, child } = await coordinator("theirs", ...files, "--http", "on", "--log-format", "json");
  const create = ["--ca-file", at("authority.pem"), ..."create alpha --members db1 --primary db1 --join".split(" ")];
  expect((await rex(...create)).stderr).toContain("does not send the certificate of its CA");
  put(GOOD);
  await expect.poll(async () => (await shownBy(url)).length, SOON).toBe(2);
  expect(joinIn((await rex(...create)).stdout).fingerprint).toBe(getFingerprint(new X509Certificate(AUTHORITY)));
  await expect
    .poll(said, SOON)
    .toMatch(/^\{.*"level":"notice","dataservice":"alpha",.*"kind":"dataservice-created".*\}$/m);

  // A reverse proxy serves it below a prefix, and reaches it by plain http.
  const prefixed = createServer(({ url: path = "", method, headers }, response) => {
    if (!path.startsWith("/interrex/")) return void response.writeHead(404).end();
    const onward = url.replace("https", "http") + path.slice("/interrex".length);
    request(onward, { method, headers }, (answer) => answer.pipe(response.writeHead(answer.statusCode ?? 0))).end();
  });
  await once(prefixed.listen(0, "127.0.0.1"), "listening");
  onTestFinished(() => prefixed.close().closeAllConnections());
  const behind = `http://127.0.0.1:${(prefixed.address() as AddressInfo).port}/interrex`;
  expect((await rex("--url", behind, "member", "ls")).stdout).toBe("db1 priority 100\n");
  expect(JSON.parse(readFileSync(at("theirs", "http-clients.json"), "utf8"))).toEqual({
    "127.0.0.1": expect.any(Number),
  });

  for (const [pair, why] of [
    [{ ...ELSEWHERE, key: GOOD.key }, "is not the key of"],
    [EXPIRED, "is valid only from"],
  ] as const) {
    put(pair);
    child.kill("SIGHUP");
    await expect.poll(said, SOON).toMatch(new RegExp(`The old certificate stays in use: .*${why}`));
  }
  const agent = new Agent({ ca: AUTHORITY, keepAlive: true, maxSockets: 1 });
  onTestFinished(() => agent.destroy());
  const health = () =>
    new Promise((end, fail) => {
      get(`${url}/healthz`, { agent }, (answer) => answer.resume().on("end", () => end(answer.statusCode))).on(
        "error",
        fail,
      );
    });
  expect(await health()).toBe(200);
  // A new connection would refuse this one, which is another host's.
  put(ELSEWHERE);
  child.kill("SIGHUP");
  const shownBeside = async () => (await Promise.all([shownBy(url), health()]))[0][0]?.subject;
  await expect.poll(shownBeside, SOON).toBe("CN=elsewhere");
  expect(await health()).toBe(200);
});
