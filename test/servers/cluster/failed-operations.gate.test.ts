/** What a dataservice says and does when a switch fails, and when its primary's server is there and does not serve. */
import { once } from "node:events";
import { type AddressInfo, connect, createServer, type Socket } from "node:net";
import { afterAll, beforeAll, expect, test } from "vitest";
import { signal } from "../../../agent/os/processes.ts";
import { findRunningPostmaster } from "../../../agent/engine/postgres/host/postmaster.ts";
import { DATASERVICE, type RealCluster } from "../../support/harness/cluster.ts";
import { POSTGRES, withClient } from "../../support/harness/database.ts";
import { Stage } from "../../support/harness/stage.ts";
import { until } from "../../support/harness/until.ts";

const STEP_MS = 60_000;
const STEP = { deadlineMs: STEP_MS, everyMs: 20 };
/** Holds the state that the tests examine: the lease still runs while a reply is held up, and while a host boots. */
const SETTINGS = { ttlMs: 60_000, pollTimeoutMs: 15_000 };

let stage: Stage;
let cluster: RealCluster;

beforeAll(async () => {
  stage = await Stage.open(() => {}, POSTGRES);
  cluster = await stage.cluster({ create: { settings: SETTINGS } });
  await cluster.untilOnline();
  await sql("create table kept (n serial)");
});

afterAll(async () => {
  const left = await stage.end();
  if (left.length > 0) throw new Error(`left behind: ${left.join(", ")}`);
});

function sql(text: string) {
  return withClient(POSTGRES, { port: cluster.connectorPort, deadlineMs: STEP_MS }, (client) => client.query(text));
}

async function eventsOf(wanted: string) {
  const { events } = await cluster.client.events(DATASERVICE, 0);
  return events.filter(({ kind }) => kind === wanted).map(({ data }) => data);
}

/** A link to the coordinator that holds up the first reply with this text until `release`. */
async function linkHolding(text: string) {
  const { hostname, port } = new URL(cluster.coordinator.url);
  const sockets = new Set<Socket>();
  let release: (() => void) | null = null;
  const server = createServer((agent) => {
    const coordinator = connect(Number(port), hostname);
    for (const socket of [agent, coordinator]) {
      sockets.add(socket);
      socket.on("error", () => {}).on("close", () => [agent, coordinator].map((each) => each.destroy()));
    }
    agent.pipe(coordinator);
    coordinator.on("data", (chunk: Buffer) => {
      if (release !== null || !chunk.includes(text)) return void agent.write(chunk);
      coordinator.pause();
      release = () => agent.write(chunk, () => coordinator.resume());
    });
  }).listen(0, "127.0.0.1");
  await once(server, "listening");
  return {
    url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
    isHolding: () => release !== null,
    release: () => release?.(),
    close: () => {
      server.close();
      for (const socket of sockets) socket.destroy();
    },
  };
}

// Spec: SWITCH-9
test("when a switch's target dies, `switch` reports the rollback only once the primary accepts sessions, even if a poll reply is delayed", async () => {
  const link = await linkHolding('"kind":"shut"');
  const starts = async () => (await eventsOf("agent-started")).length;
  const before = await starts();
  try {
    await cluster.host("db1").reachCoordinatorAt(link.url);
    await until("the agent is heard through the link", STEP, async () => (await starts()) > before);
    const typed = cluster.rex(["switch", "to", "db2"]);
    await until("the reply with `shut`", STEP, link.isHolding);
    await cluster.host("db2").kill();
    await until("the loss of the target", STEP, async () => (await eventsOf("switch-rolled-back")).length > 0);
    expect((await cluster.status()).operation).toMatchObject({ kind: "switch" });
    link.release();
    const { status, stdout } = await typed;
    expect(status).toBe(1);
    expect(stdout).toContain("THE MASTER 'db1@alpha' SERVES AS BEFORE");
    // A session block ends a new session within milliseconds.
    await sql("insert into kept select from pg_sleep(0.5)");
  } finally {
    await cluster.host("db1").reachCoordinatorAt(cluster.coordinator.url);
    link.close();
  }
  await until("the agent is heard again", STEP, async () => (await starts()) > before + 1);
  await cluster.untilOnline();
});

// Spec: DOOR-7
test("if a crashed primary's server restarts read-only before its agent is back, connectors send it no writing client", async () => {
  const { primary, epoch } = await cluster.untilOnline();
  const host = cluster.host(primary ?? "");
  const roleOf = async () => (await sql("select pg_is_in_recovery() as standby")).rows;
  const created = async () => (await cluster.status()).routers[0]?.created ?? 0;
  await host.crash();
  const before = await created();
  const early = roleOf();
  await until("the first client", STEP, async () => (await created()) > before);
  await host.launchServer();
  const late = roleOf();
  await until("the second client", STEP, async () => (await created()) > before + 1);
  await host.startAgent();
  expect(await Promise.all([early, late])).toEqual([[{ standby: false }], [{ standby: false }]]);
  const { primary: next } = await cluster.untilPrimary({ afterEpoch: epoch });
  if (next !== primary) await cluster.rex(["datasource", host.name, "recover"]);
});

// Spec: FENCE-8
test("a primary with a suspended postmaster is reported as not accepting connections, and is replaced once the policy is AUTOMATIC", async () => {
  const { primary, epoch } = await cluster.untilOnline();
  const host = cluster.host(primary ?? "");
  expect(await cluster.rex(["set", "policy", "manual"])).toMatchObject({ status: 0 });
  await withClient(POSTGRES, { port: cluster.connectorPort, deadlineMs: 2 * STEP_MS }, async (old) => {
    const postmaster = findRunningPostmaster(host.plan.server?.member.dataDirectory ?? "");
    if (!postmaster) throw new Error(`${host.name} has no postmaster`);
    signal(postmaster.pid, "SIGSTOP");
    await until("the problem", STEP, async () => {
      const { problems } = await cluster.status();
      return problems.some(({ code, member }) => code === "not-accepting" && member === primary);
    });
    await old.query("insert into kept values (-1)");
  });
  expect(await cluster.rex(["set", "policy", "automatic"])).toMatchObject({ status: 0 });
  const { primary: next } = await cluster.untilPrimary({ afterEpoch: epoch });
  expect(next).not.toBe(primary);
  expect(await eventsOf("primary-fencing")).toContainEqual(expect.objectContaining({ epoch, cause: "not-accepting" }));
  expect((await sql("select n from kept where n = -1")).rows).toHaveLength(1);
});

// Spec: SWITCH-9
test("if every promotion in a switch fails, the console says that there is no primary, not that the old one still serves", async () => {
  await cluster.untilOnline(({ datasources }) =>
    datasources.flatMap((one) => (one.state === "shunned" ? one.member : [])),
  );
  await sql("alter function pg_promote rename to pg_promote_gone");
  const { status, stdout, stderr } = await cluster.rex(["switch"]);
  expect(status).toBe(1);
  expect(stdout).toContain("NO MASTER OF 'alpha' WAS SEEN TO SERVE");
  expect(stdout + stderr).not.toMatch(/as before/i);
  expect((await cluster.status()).primary).toBeNull();
});
