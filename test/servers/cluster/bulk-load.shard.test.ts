/** A dataservice whose primary crashes during a bulk load: its server admits nobody when it starts. */
import { expect } from "vitest";
import type { RealCluster } from "../../support/harness/cluster.ts";
import type { Writer } from "../../support/harness/writer.ts";
import { test } from "../../support/servers/fixtures.ts";
import { killServer } from "../postgres/kill-server.ts";
import { connect, query } from "../postgres/members.ts";
import { beginLoad } from "../postgres/savepoints.ts";
import { connectorWriter } from "../../support/servers/writers.ts";

const WRITES = 200;

/** Kills the primary's server, and returns when there is another reign. */
async function crashInLoad(cluster: RealCluster, writers: Writer): Promise<{ former: string; primary: string }> {
  const { primary: former, epoch } = await cluster.untilOnline();
  const member = cluster.host(former ?? "").plan.server?.member;
  if (!former || !member) throw new Error("there is no primary");
  await writers.createTable();
  writers.start();
  await beginLoad(await connect(member), "kept");
  await query(member, "CHECKPOINT");
  await writers.more(WRITES);
  killServer(member.dataDirectory);
  const { primary } = await cluster.untilPrimary({ afterEpoch: epoch });
  await writers.more(WRITES);
  return { former, primary: primary ?? "" };
}

// Spec: OPEN-12
test("after a crash in a bulk load, a sole member comes back by itself, with every acknowledged write", async ({
  ownStage,
}) => {
  const cluster = await ownStage.cluster({ count: 1 });
  const writers = connectorWriter(cluster.connectorPort);
  try {
    const { former, primary } = await crashInLoad(cluster, writers);
    expect(primary).toBe(former);
    expect(await writers.lost()).toEqual([]);
    await writers.stop();
  } finally {
    writers.abandon();
  }
});

// Spec: OPEN-12
test("after a crash in a bulk load, a former primary is recovered without a rebuild", async ({ ownStage }) => {
  const cluster = await ownStage.cluster();
  const writers = connectorWriter(cluster.connectorPort);
  try {
    const { former, primary } = await crashInLoad(cluster, writers);
    expect(primary).not.toBe(former);
    const { status, stdout } = await cluster.rex(["datasource", former, "recover"]);
    expect({ status, stdout }).toMatchObject({ status: 0 });
    expect(stdout).not.toMatch(/rebuil|rewind/i);
    await cluster.untilOnline();
    expect(await writers.lost()).toEqual([]);
    await writers.stop();
  } finally {
    writers.abandon();
  }
});
