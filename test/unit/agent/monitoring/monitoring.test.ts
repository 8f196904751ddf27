/** The agent's listener for load balancers, over real sockets. What its answers rest on: test/unit/core/health-checks.test.ts. */
import { once } from "node:events";
import { connect, createServer, type AddressInfo } from "node:net";
import { afterEach, describe, expect, test } from "vitest";
import type { ConnectorReport } from "#shared/domain/messages.ts";
import { parseLag, Monitoring, type ShellView } from "../../../../agent/member/monitoring/monitoring.ts";
import { give, memberPhases, observed, underPolicy } from "../../core/member-events.ts";
import { IN_RECOVERY, STOPPED } from "../../core/builders.ts";
import type { PollOutcome } from "../../../../agent/member/coordinator/failures.ts";

const DEADLINE_MS = 5_000;
const opened: Monitoring[] = [];
afterEach(() => {
  for (const monitoring of opened.splice(0)) monitoring.close();
});

interface Parts {
  shell?: ShellView;
  port?: number;
  hasServer?: boolean;
}

/** A replica's agent that listens; `logged` are the lines of its log. */
async function open({ shell, port = 0, hasServer = true }: Parts = {}): Promise<{
  url: string;
  logged: object[];
  monitoring: Monitoring;
}> {
  const logged: { port?: number }[] = [];
  const log = {
    info: (fields: object) => void logged.push(fields),
    error: (fields: object) => void logged.push(fields),
  };
  const connector: ConnectorReport = { pid: 1, state: "on-hold", created: 0, active: 0, targets: [] };
  const connectorReport = () => (hasServer ? null : connector);
  const monitoring = new Monitoring({
    host: "127.0.0.1",
    port,
    tags: "zone=a, disk=ssd",
    hasServer,
    connectorReport,
    log: log as never,
  });
  opened.push(monitoring);
  await monitoring.open(shell ?? { state: memberPhases["closed-idle"]().state, isStopped: false });
  return { url: `http://127.0.0.1:${logged[0]?.port}`, logged, monitoring };
}

async function ask(url: string, method = "GET"): Promise<{ status: number; body: unknown }> {
  const response = await fetch(url, { method, signal: AbortSignal.timeout(DEADLINE_MS) });
  const text = await response.text();
  return { status: response.status, body: text === "" ? "" : JSON.parse(text) };
}

test("a health check by GET or OPTIONS returns the reason in the body, and one by HEAD only the status", async () => {
  const { url } = await open();
  const body = { dataservice: "alpha", host: "db1", code: "not-the-primary", detail: "db1 is not the primary" };
  expect(await ask(`${url}/primary`)).toEqual({ status: 503, body });
  expect(await ask(`${url}/primary`, "OPTIONS")).toEqual({ status: 503, body });
  expect(await ask(`${url}/primary`, "HEAD")).toEqual({ status: 503, body: "" });
  expect(await ask(`${url}/health`)).toMatchObject({ status: 200, body: { code: "ok" } });
});

test("aliases of the health check paths, such as /master and /leader for /primary, give the same answer", async () => {
  const { url } = await open();
  for (const path of ["", "/", "/master", "/leader", "/read-write", "/Primary/", "/primary?lag=1MB"]) {
    expect(await ask(`${url}${path}`)).toMatchObject({ status: 503, body: { code: "not-the-primary" } });
  }
  expect(await ask(`${url}/replica`)).toMatchObject({ body: { code: "cut-off" } });
  expect(await ask(`${url}/read-only`)).toMatchObject({ body: { code: "cut-off" } });
  expect(await ask(`${url}/readiness`)).toMatchObject({ body: { code: "not-streaming" } });
  expect(await ask(`${url}/liveness`)).toMatchObject({ status: 200 });
});

// Spec: CHECK-2
test.each([
  ["host-barred", 503],
  ["host-replaced", 503],
  // A coordinator with a wrong secret says this to all.
  ["unauthorized", 200],
])(
  "after the coordinator refuses a replica's poll with %s, health checks for readers get the status %i until a poll is accepted",
  async (code, status) => {
    const { url, monitoring } = await open();
    const datasource = { state: "online", isReadable: true, isSync: false, primaryEnd: null };
    const admitted = { kind: "reply", reply: { datasource } } as PollOutcome;
    monitoring.recordPoll(admitted);
    monitoring.recordPoll({ kind: "problem", status: 401, code, detail: "" });
    monitoring.recordPoll({ kind: "unreachable" } as PollOutcome);
    for (const path of ["/replica", "/read-only", "/async"]) expect(await ask(url + path)).toMatchObject({ status });
    expect(await ask(`${url}/liveness`)).toMatchObject({ status: 200 });
    monitoring.recordPoll(admitted);
    expect(await ask(`${url}/replica`)).toMatchObject({ status: 200 });
  },
);

test("a load balancer that was set up for Patroni finds the primary and the replicas that it asks for", async () => {
  const [primary, replica] = [memberPhases.open(), memberPhases["closed-idle"]()];
  give(primary, underPolicy(primary, "maintenance"));
  const ofPrimary = await open({ shell: primary as unknown as ShellView });
  const ofReplica = await open({ shell: replica as unknown as ShellView });
  const statuses = async (path: string, isSync: boolean) => {
    const datasource = { state: "online", isReadable: true, isSync, primaryEnd: null };
    ofReplica.monitoring.recordPoll({ kind: "reply", reply: { datasource } } as PollOutcome);
    return [path, (await ask(ofPrimary.url + path)).status, (await ask(ofReplica.url + path)).status];
  };
  const cases = [
    ["/quorum", true, 503, 200],
    ["/quorum", false, 503, 503],
    ["/read-only-sync", true, 200, 200],
    ["/read-only-synchronous", false, 200, 503],
    ["/read-only-quorum", true, 200, 200],
    ["/read-only-quorum", false, 200, 503],
    ["/standby-leader", true, 503, 503],
    ["/primary?tag_zone=b", true, 200, 503],
    ["/replica?tag_zone=a&tag_disk=ssd", true, 503, 200],
    ["/replica?tag_zone=a&tag_disk=hdd", true, 503, 503],
    // This replica serves readers, and has no stream.
    ["/replica?replication_state=streaming", true, 503, 503],
    ["/readiness?lag=1MB&mode=apply", true, 200, 503],
  ] as const;
  for (const [path, isSync, ...wanted] of cases) expect(await statuses(path, isSync)).toEqual([path, ...wanted]);
});

test("an invalid request to the monitoring port is refused with a remedy", async () => {
  const { url } = await open();
  expect(await ask(`${url}/replica?lag=ten`)).toEqual({
    status: 400,
    body: { code: "invalid-request", detail: 'lag: "ten" is no size: write it as 10MB, or in bytes' },
  });
  expect(await ask(`${url}/replica?lagg=1MB`)).toMatchObject({ status: 400 });
  expect(await ask(`${url}/nowhere`)).toMatchObject({ status: 404, body: { code: "not-found" } });
  expect(await ask(`${url}/primary`, "POST")).toMatchObject({ status: 405, body: { code: "method-not-allowed" } });
});

test("an HTTP/1.1 check without a Host header, as HAProxy sends it, is answered", async () => {
  const { url } = await open();
  const socket = connect(Number(new URL(url).port), "127.0.0.1");
  socket.setTimeout(DEADLINE_MS, () => socket.destroy(new Error("no answer")));
  socket.write("OPTIONS /health HTTP/1.1\r\n\r\n");
  const [first] = (await once(socket, "data")) as [Buffer];
  socket.destroy();
  expect(first.toString()).toMatch(/^HTTP\/1\.1 200 OK\r\n/);
});

test("an agent that is shutting down answers 503", async () => {
  const shell = { state: memberPhases["closed-idle"]().state, isStopped: false };
  const { url } = await open({ shell });
  shell.isStopped = true;
  expect(await ask(`${url}/health`)).toMatchObject({ status: 503, body: { code: "ending" } });
});

test("a health check reflects the current state, without caching", async () => {
  const member = memberPhases["closed-idle"]();
  const { url } = await open({ shell: member as unknown as ShellView });
  expect(await ask(`${url}/health`)).toMatchObject({ status: 200 });
  give(member, observed(member, STOPPED));
  expect(await ask(`${url}/health`)).toMatchObject({ status: 503, body: { code: "server-stopped" } });
  give(member, observed(member, IN_RECOVERY));
  expect(await ask(`${url}/health`)).toMatchObject({ status: 200 });
});

test("a host without a server reports the state of its connector", async () => {
  const { url } = await open({ hasServer: false });
  expect(await ask(`${url}/readiness`)).toMatchObject({ status: 503, body: { code: "connector-on-hold" } });
  expect(await ask(`${url}/connector`)).toMatchObject({ status: 200 });
  expect(await ask(`${(await open()).url}/connector`)).toMatchObject({ status: 503 });
  expect(await ask(`${url}/primary`)).toMatchObject({ status: 503, body: { code: "no-server" } });
});

test("a monitoring port in use is logged, and does not stop the agent", async () => {
  const other = createServer().listen(0, "127.0.0.1");
  await once(other, "listening");
  const { port } = other.address() as AddressInfo;
  const { logged } = await open({ port });
  other.close();
  const complaint = `monitoring.host = "127.0.0.1", monitoring.port = ${port}: cannot listen (EADDRINUSE): choose a free port of this host`;
  expect(logged).toEqual([{ complaint }]);
});

describe("the lag limit in a health check's URL", () => {
  test.each([
    ["1048576", 1_048_576],
    ["10MB", 10_485_760],
    ["10mb", 10_485_760],
    [" 1.5 kB ", 1_536],
    ["2GB", 2_147_483_648],
    ["0", 0],
  ])("is parsed from '%s' as %d bytes", (text, bytes) => expect(parseLag(text, "bytes")).toBe(bytes));

  test.each(["", "MB", "-1", "1e3", "10 apples", "1,5MB"])("%j is invalid", (text) =>
    expect(parseLag(text, "bytes")).toBe(null),
  );

  test("is a number of transactions on MariaDB, so a size such as 10MB is invalid", () => {
    expect(parseLag("1000", "transactions")).toBe(1_000);
    expect(parseLag("10MB", "transactions")).toBe(null);
  });
});
