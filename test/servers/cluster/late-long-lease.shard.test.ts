/** The long lease for an agent's restart comes late, when promises have already given a later but shorter one. Spec: GUARD-2, LEASE-11 */
import { once } from "node:events";
import { type AddressInfo, connect, createServer } from "node:net";
import { expect, onTestFinished } from "vitest";
import { DEFAULT_SETTINGS } from "#shared/domain/settings.ts";
import { RESTART_LEASE_MS } from "#shared/domain/short-lease.ts";
import { thisHost } from "../../../agent/tools/setup/host.ts";
import { keepLease, leaseLeftMs } from "../../../agent/tools/setup/keep-lease.ts";
import { FIRST_PRIMARY, ROUTER } from "../../support/harness/cluster.ts";
import { until } from "../../support/harness/until.ts";
import { test } from "../../support/servers/fixtures.ts";

const DELAY_MS = 2_000;
const POLL_LIMITS = { deadlineMs: 60_000, everyMs: 100 };

/** Returns the address of a relay that delays the coordinator's replies. */
async function slowWayTo(url: string, beforeReply: (text: string) => void): Promise<string> {
  const relay = createServer((agent) => {
    const coordinator = connect(Number(new URL(url).port), "127.0.0.1");
    for (const socket of [agent, coordinator]) socket.on("error", () => {});
    agent.on("close", () => coordinator.destroy()).pipe(coordinator);
    coordinator.on("data", (bytes) =>
      setTimeout(() => {
        beforeReply(String(bytes));
        agent.write(bytes);
      }, DELAY_MS),
    );
    coordinator.on("close", () => setTimeout(() => agent.end(), DELAY_MS));
  }).listen(0, "127.0.0.1");
  onTestFinished(() => void relay.close());
  await once(relay, "listening");
  return `http://127.0.0.1:${(relay.address() as AddressInfo).port}`;
}

test("the guardian keeps the server running for the whole extended lease of an agent restart, even if that lease was granted late", async ({
  ownStage,
}) => {
  const cluster = await ownStage.cluster();
  await cluster.untilOnline();
  const host = cluster.host(FIRST_PRIMARY);
  const state = host.stateDirectory;
  const url = await slowWayTo(cluster.coordinator.url, (reply) => {
    // A further promise would give the long lease a later beginning.
    if (reply.includes(`"ttlMs":${RESTART_LEASE_MS}`)) cluster.host("db2").killAgent();
  });
  // The primary would poll through a peer that has a faster way.
  for (const name of [ROUTER, "db2", "db3", FIRST_PRIMARY]) await cluster.host(name).reachCoordinatorAt(url);
  await until("promises", POLL_LIMITS, () => {
    const isFresh = (leaseLeftMs(state) ?? 0) > DEFAULT_SETTINGS.ttlMs - DELAY_MS / 4;
    return isFresh;
  });
  const isLong = () => (leaseLeftMs(state) ?? 0) > DEFAULT_SETTINGS.ttlMs;
  const announced = keepLease({ ...thisHost(""), configuration: host.plan.directory }, state);
  await until("the long lease", { ...POLL_LIMITS, everyMs: 10 }, () => isLong());
  host.killAgent();
  const overMs = (leaseLeftMs(state) ?? 0) - DEFAULT_SETTINGS.ttlMs - DELAY_MS;
  await announced;
  await until("the end of an ordinary lease", POLL_LIMITS, () => (leaseLeftMs(state) ?? 0) <= overMs);
  expect(cluster.host("db2").isAgentRunning).toBe(false);
  expect(host.servers).not.toEqual([]);
  await until("the end of the server, with the long lease", POLL_LIMITS, () => host.servers.length === 0);
});
