/** Hosts that run and must not serve: a wrong address, a removed router, a revoked primary. One dataservice lives through all. */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect } from "vitest";
import type { Status } from "#shared/protocol/api.ts";
import { DATASERVICE, type RealCluster, ROUTER } from "../../support/harness/cluster.ts";
import { withSession } from "../../support/harness/session.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { test } from "../../support/servers/fixtures.ts";

const POLL_LIMITS = { deadlineMs: 60_000, everyMs: 100 };

let cluster: RealCluster;

test.beforeAll(async ({ stage }) => {
  cluster = await stage.cluster();
  await cluster.untilOnline();
});

const codesOf = ({ problems }: Status) => problems.map(({ member, code }) => `${member} ${code}`);

function untilProblem(problem: string, isThere = true): Promise<string[]> {
  return until(problem, POLL_LIMITS, async () => {
    const codes = codesOf(await cluster.status());
    return codes.includes(problem) === isThere ? codes : notYet(codes.join());
  });
}

async function restartAgent(name: string, file: string, change: (text: string) => string): Promise<void> {
  const host = cluster.host(name);
  const path = join(host.plan.directory, file);
  writeFileSync(path, change(readFileSync(path, "utf8")));
  await host.upgradeAgent();
}

/** The member on which a client of the connector can write. */
function writesOn(): Promise<string | undefined> {
  return withSession({ port: cluster.connectorPort, deadlineMs: 30_000 }, async (client) => {
    const { rows } = await client.query<{ port: number }>("SELECT inet_server_port() AS port, txid_current()");
    return cluster.servers.find(({ port }) => port === rows[0]?.port)?.member;
  });
}

async function revokeOldest(name: string): Promise<void> {
  const token = (await cluster.client.tokens(DATASERVICE)).find(({ host }) => host === name);
  await cluster.client.revokeToken(DATASERVICE, token?.id ?? "");
}

// Spec: REACH-1, REACH-3
test("a replica with a wrong address in agent.toml is reported, and refused as the target of a switch", async () => {
  await restartAgent("db2", "agent.toml", (text) => text.replace('host = "127.0.0.1"', 'host = "127.0.0.9"'));
  await untilProblem("db2 unreachable");
  expect(await cluster.client.readiness(DATASERVICE)).toMatchObject({ successor: "db3" });
  const refused = await cluster.rex(["switch", "to", "db2"]);
  expect(refused.status).not.toBe(0);
  expect(refused.stderr).toContain("no other member can connect");
  expect(await writesOn()).toBe("db1");
});

// Spec: TOKEN-5, REACH-2
test("a primary stays primary when its agent's token is replaced, but a failover follows when its last token is revoked", async () => {
  const { token } = await cluster.client.createToken(DATASERVICE, { kind: "agent", host: "db1" });
  await revokeOldest("db1");
  // Too early: the agent still has the old one, and lives on promises.
  await untilProblem("db1 primary-silent");
  await until("promises", POLL_LIMITS, async () => {
    const { events } = await cluster.client.events(DATASERVICE, 0);
    return events.some(({ kind }) => kind === "promises-outstanding");
  });
  expect(await writesOn()).toBe("db1");
  await restartAgent("db1", "token", () => `${token}\n`);
  await untilProblem("db1 primary-silent", false);
  expect(await cluster.status()).toMatchObject({ primary: "db1", epoch: 1 });

  await revokeOldest("db1");
  await untilProblem("db1 token-revoked");
  expect(await cluster.untilPrimary({ afterEpoch: 1 })).toMatchObject({ primary: "db3" });
  expect(await writesOn()).toBe("db3");
});

// Spec: TOKEN-5
test("a connector refuses connections after its host is removed from the dataservice", async () => {
  await restartAgent(ROUTER, "agent.toml", (text) => text.replace(/hold_timeout_ms = \d+/, "hold_timeout_ms = 1000"));
  await expect.poll(writesOn, { timeout: POLL_LIMITS.deadlineMs }).toBe("db3");
  await cluster.client.removeRouter(DATASERVICE, ROUTER);
  const refusal = await until("a refusal", POLL_LIMITS, () =>
    writesOn().then(
      (member) => notYet(`it leads to ${member}`),
      // A session that began just before the removal is cut.
      ({ message }: Error) => (/terminated|ECONNRESET/.test(message) ? notYet(message) : message),
    ),
  );
  expect(refusal).toContain("no primary");
});
