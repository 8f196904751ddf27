/** The way to a coordinator: which proxy is taken, and which CA a joining host trusts. */
import { createHook } from "node:async_hooks";
import { X509Certificate } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:https";
import type { AddressInfo, LookupFunction } from "node:net";
import { Worker } from "node:worker_threads";
import { expect, onTestFinished, test } from "vitest";
import type { Poll } from "#shared/domain/messages.ts";
import { getFingerprint } from "#shared/net/certificates.ts";
import { dial } from "#shared/net/dial.ts";
import { fetchFrom, createHttpTarget } from "#shared/net/http-target.ts";
import { CoordinatorClient } from "../../../../agent/member/coordinator/client.ts";
import { fetchCa } from "../../../../agent/member/coordinator/fetch-ca.ts";
import { AUTHORITY, ELSEWHERE, GOOD, STRANGER } from "../certificates.ts";
import { egressProxy } from "./egress-proxy.ts";

const PROXY = "http://proxy.test:3128";
const FINGERPRINT = getFingerprint(new X509Certificate(AUTHORITY));

test.each([
  ["https://rex.test", { HTTPS_PROXY: PROXY }, true],
  ["https://rex.test", { https_proxy: "proxy.test:3128", HTTPS_PROXY: "http://other.test" }, true],
  ["http://rex.test", { http_proxy: PROXY }, false],
  ["http://rex.test", { HTTPS_PROXY: PROXY }, false],
  ["https://rex.test", { HTTP_PROXY: PROXY }, false],
  ["https://rex.test", { HTTPS_PROXY: "socks5://proxy.test" }, false],
  ["https://127.0.0.2", { HTTPS_PROXY: PROXY }, false],
  ["https://localhost", { HTTPS_PROXY: PROXY }, false],
  ["https://[::1]", { HTTPS_PROXY: PROXY }, false],
])(
  "with the coordinator %s and the environment %j, whether the agent uses the HTTP proxy is %s",
  (url, environment, isUsed) => {
    expect(createHttpTarget(url, {}, environment).proxy).toEqual(isUsed ? new URL(PROXY) : undefined);
  },
);

test.each([
  ["a.rex.test", "*", true],
  ["a.rex.test", "other.test, REX.test", true],
  ["a.rex.test", ".rex.test", true],
  ["a.rex.test", "*.rex.test:443", true],
  ["a.rex.test", "rex.test:8787,ex.test,,", false],
  ["10.1.2.3", "10.0.0.0/8", true],
  ["10.1.2.3", "10.1.2.3:443", true],
  ["10.1.2.3", "2.3,10.1.2.30,10.2.0.0/16,10.0.0.0/99,::/0", false],
  ["[fd00::1]", "fd00::/8", true],
  ["[fd00::1]", "[fd00::1]:443", true],
])(
  "whether a connection to the coordinator %s bypasses the HTTP proxy with NO_PROXY=%s is %s",
  (host, NO_PROXY, isExempt) => {
    expect(createHttpTarget(`https://${host}`, {}, { HTTPS_PROXY: PROXY, NO_PROXY }).proxy === undefined).toBe(
      isExempt,
    );
  },
);

test("the key `proxy` in agent.toml overrides the proxy variables of the environment", () => {
  const environment = { HTTPS_PROXY: "http://other.test", NO_PROXY: "*" };
  expect(createHttpTarget("https://rex.test", { proxy: PROXY }, environment).proxy).toEqual(new URL(PROXY));
  expect(createHttpTarget("https://rex.test", { proxy: "none" }, { HTTPS_PROXY: PROXY }).proxy).toBeUndefined();
});

/** Serves TLS with the test CA's certificate in its chain. `paths` lists the requests. */
async function coordinator({ key, cert }: typeof GOOD): Promise<{ port: number; url: string; paths: string[] }> {
  const paths: string[] = [];
  const server = createServer({ key, cert: cert + AUTHORITY }, ({ url = "" }, response) => {
    paths.push(url);
    if (url.endsWith("/moved")) response.writeHead(302, { location: "/" });
    response.end("hello");
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  onTestFinished(() => server.close().closeAllConnections());
  const { port } = server.address() as AddressInfo;
  return { port, url: `https://127.0.0.1:${port}`, paths };
}

const unknownName: LookupFunction = (_name, _options, done) => setImmediate(done, new Error("unknown name"), "");
const signal = () => AbortSignal.timeout(20_000);

test("a proxy resolves the coordinator's name, and its refusal is reported without a direct attempt", async () => {
  const [{ port }, proxy] = await Promise.all([coordinator(GOOD), egressProxy()]);
  const refusing = new URL(proxy.url.replace("p%40ss", "wrong"));
  const open = (host: string, url: URL) => dial({ host, port, proxy: url }, { signal: signal(), lookup: unknownName });
  (await open("rex.test", new URL(proxy.url))).destroy();
  expect(proxy.asked).toHaveLength(1);
  await expect(open("127.0.0.1", refusing)).rejects.toThrow(
    `the proxy ${refusing.host} answers 407 to CONNECT 127.0.0.1:${port}`,
  );
});

test("a request keeps the URL's path prefix, verifies the host name through a proxy, and follows no redirect", async () => {
  const [{ url, port, paths }, proxy] = await Promise.all([coordinator(GOOD), egressProxy()]);
  const ask = (at: string, path: string) =>
    fetchFrom(createHttpTarget(at, { ca: AUTHORITY, proxy: proxy.url }), path, {
      headers: {},
      redirect: "error",
      signal: signal(),
    });
  expect(await (await ask(`${url}/interrex`, "/v1/x?y=1")).text()).toBe("hello");
  await expect(ask(url, "moved")).rejects.toThrow("redirect");
  await expect(ask(`https://rex.test:${port}`, "x")).rejects.toMatchObject({ code: "ERR_TLS_CERT_ALTNAME_INVALID" });
  expect(paths).toEqual(["/interrex/v1/x?y=1", "/moved"]);
  expect(proxy.asked).toHaveLength(3);
});

/** Starts a coordinator in a thread of its own, which reports each request. Then delays each callback of this thread. */
async function fasterCoordinator(): Promise<{ port: number; thread: Worker }> {
  const code = `const { parentPort, workerData } = require("node:worker_threads");
    const server = require("node:https").createServer(workerData, ({ url }, response) => {
      parentPort.postMessage(url);
      response.writeHead(503).end();
    });
    server.listen(0, "127.0.0.1", () => parentPort.postMessage(server.address().port));`;
  const thread = new Worker(code, { eval: true, workerData: GOOD });
  const [port] = (await once(thread, "message")) as [number];
  const unchanging = new Int32Array(new SharedArrayBuffer(4));
  const delay = createHook({ before: () => void Atomics.wait(unchanging, 0, 0, 15) }).enable();
  onTestFinished(async () => {
    delay.disable();
    await thread.terminate();
  });
  return { port, thread };
}

test("a busy host behind a proxy gets an answer from a coordinator that begins TLS at once", async () => {
  const { port } = await fasterCoordinator();
  const target = createHttpTarget(`https://127.0.0.1:${port}`, { ca: AUTHORITY, proxy: (await egressProxy()).url });
  expect((await fetchFrom(target, "/", { headers: {}, redirect: "error", signal: signal() })).status).toBe(503);
});

test("a busy agent's relayed poll reaches a coordinator that begins TLS at once", async () => {
  const { port, thread } = await fasterCoordinator();
  const options = { dataservice: "alpha", token: "secret", timeoutMs: 10_000, ca: AUTHORITY };
  const client = new CoordinatorClient({ coordinator: "https://127.0.0.1:1", ...options });
  onTestFinished(() => client.close());
  const asked = once(thread, "message", { signal: signal() });
  await client.poll({} as Poll, [(timeout) => dial({ host: "127.0.0.1", port }, { signal: timeout })]);
  expect(await asked).toEqual(["/v1/dataservices/alpha/poll"]);
});

test("`setup --join` gets the coordinator's CA certificate without an HTTP request, directly or by proxy, and checks its fingerprint", async () => {
  const [{ url, paths }, proxy] = await Promise.all([coordinator(GOOD), egressProxy()]);
  expect(await fetchCa(url, FINGERPRINT)).toBe(AUTHORITY);
  expect(await fetchCa(url, FINGERPRINT, { proxy: proxy.url })).toBe(AUTHORITY);
  expect(proxy.asked).toHaveLength(2);
  await expect(fetchCa(url, "0".repeat(64))).rejects.toThrow("has another CA than the join line names");
  expect(paths).toEqual([]);
});

test.each([
  ["that this CA has not signed", STRANGER, "has another CA"],
  ["of another host", ELSEWHERE, "--tls-name"],
])("`setup --join` refuses a coordinator that presents a certificate %s", async (_, keys, why) => {
  await expect(fetchCa((await coordinator(keys)).url, FINGERPRINT)).rejects.toThrow(why);
});
