/**
 * Agents of the previous release under today's coordinator: alone, and after some of them were upgraded. They refuse a
 * reply that holds anything they do not know, and without replies no primary gets a lease. Spec: POLL-8
 */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect } from "vitest";
import { DATASERVICE, FIRST_PRIMARY, type RealCluster } from "../../support/harness/cluster.ts";
import { withSession } from "../../support/harness/session.ts";
import { until } from "../../support/harness/until.ts";
import { commitOf, PREVIOUS } from "../../fixtures/released/read.ts";
import { checkOutAgent } from "./code.ts";
import { test } from "../../support/servers/fixtures.ts";

const POLL_LIMITS = { deadlineMs: 30_000, everyMs: 20 };
const ANSWER_MS = 20_000;

let cluster: RealCluster;

async function untilOnline(): Promise<void> {
  try {
    await cluster.untilOnline();
  } catch (error) {
    const refusing = [...cluster.hosts.values()].filter(({ plan }) =>
      readFileSync(join(plan.directory, "agent.log"), "utf8").includes('"cause":"not-a-reply"'),
    );
    if (refusing.length === 0) throw error;
    const names = refusing.map(({ name }) => name).join(", ");
    throw new Error(`the agents of ${names} refuse the coordinator's replies: something in them is new`, {
      cause: error,
    });
  }
}

async function mustRun(...words: string[]): Promise<void> {
  const { status, stdout, stderr } = await cluster.rex(words);
  if (status !== 0) throw new Error(`rex ${words.join(" ")}: ${stdout}${stderr}`);
}

/** Kills the primary's server, recovers it under its successor and switches back to it. Returns who reigned in turn. */
async function failOverAndBack(): Promise<(string | null)[]> {
  const { epoch, primary: first } = await cluster.status();
  await cluster.host(FIRST_PRIMARY).kill();
  const { primary: successor } = await cluster.untilPrimary({ afterEpoch: epoch });
  await mustRun("datasource", FIRST_PRIMARY, "recover");
  await untilOnline();
  await mustRun("switch", "to", FIRST_PRIMARY);
  await untilOnline();
  const { primary: last } = await cluster.status();
  return [first, successor, last];
}

/** Runs today's agent on the state that the released one has left, and waits until the coordinator has heard it. */
async function upgrade(name: string): Promise<void> {
  const { last } = await cluster.client.events(DATASERVICE, Number.MAX_SAFE_INTEGER);
  await cluster.host(name).upgradeAgent();
  await until(`the upgraded agent of ${name}`, POLL_LIMITS, async () => {
    const { events } = await cluster.client.events(DATASERVICE, last);
    const isHeard = events.some(({ kind, data }) => kind === "agent-started" && data["host"] === name);
    return isHeard;
  });
}

const BACK_AGAIN = [FIRST_PRIMARY, expect.stringMatching(/^db[23]$/), FIRST_PRIMARY];

describe.each(PREVIOUS)("version %s", (version) => {
  test.beforeAll(async ({ stage }) => {
    const agentRex = checkOutAgent(commitOf(version), join(stage.tempdir, `released-${version}`));
    cluster = await stage.cluster({ agentRex });
    await untilOnline();
  });

  test.afterAll(async () => {
    const left = await cluster.end();
    if (left.length > 0) throw new Error(`left behind: ${left.join(", ")}`);
  });

  test("agents of that release fail over, recover the old primary and switch back", async () => {
    expect(await failOverAndBack()).toEqual(BACK_AGAIN);
    await withSession({ port: cluster.connectorPort, deadlineMs: ANSWER_MS }, (client) =>
      client.query("create table written(n int)"),
    );
  });

  test("failover, recovery and a switch back work with that release's agent on the primary and upgraded agents on the replicas", async () => {
    await upgrade("db2");
    await upgrade("db3");
    await untilOnline();
    expect(await failOverAndBack()).toEqual(BACK_AGAIN);
  });
});
