/** Judges an upgrade by data and clients alone. */
import { expect, onTestFinished } from "vitest";
import { DATASERVICE, type RealCluster, type StartOptions } from "../../support/harness/cluster.ts";
import type { Stage } from "../../support/harness/stage.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { checkIntegrity, fingerprint, sql, startUpgradable } from "../../support/harness/upgradable.ts";
import { Writer } from "../../support/harness/writer.ts";

export const LIMITS = { deadlineMs: 120_000, everyMs: 100 };

/** Starts a dataservice, and a client that writes all the time. */
export async function startWriting(
  stage: Stage,
  { isSync = true, ...options }: StartOptions & { isSync?: boolean } = {},
) {
  const upgradable = await startUpgradable(stage, options);
  const { cluster } = upgradable;
  const rex = async (line: string): Promise<string> => {
    const { status, stdout, stderr } = await cluster.rex(["--yes", ...line.split(" ")]);
    if (status !== 0) throw new Error(`rex ${line} ended with ${status}:\n${stdout}${stderr}`);
    return stdout;
  };
  if (isSync) await rex("set durability sync 1");
  const before = await fingerprint(cluster.connectorPort);
  const writer = new Writer({ open: () => cluster.database.open(cluster.connectorPort), sessions: 2, pauseMs: 20 });
  await writer.createTable();
  writer.start();
  await writer.more(10);
  onTestFinished(upgradable.stop);
  onTestFinished(() => writer.stop({ isUrgent: true }));
  return { ...upgradable, rex, writer, before };
}

export function untilEnded({ client }: RealCluster, op: number) {
  return until(`the end of operation ${op}`, LIMITS, async () => {
    const found = await client.operation(DATASERVICE, op).catch(() => null);
    return found && found.state !== "running" ? found : notYet(JSON.stringify(found));
  });
}

export async function majorOf(port: number): Promise<number> {
  const [row] = await sql(port, "select current_setting('server_version_num')::int / 10000 as major");
  return Number(row?.["major"]);
}

/** Every member must have this version, all acknowledged rows, the data from before, and intact indexes. */
export async function expectWhole(
  { cluster, writer, before }: { cluster: RealCluster; writer: Writer; before: object },
  major: number,
): Promise<void> {
  await cluster.untilOnline(() => [], LIMITS.deadlineMs);
  await writer.more(10);
  await writer.stop();
  expect(await writer.lost()).toEqual([]);
  await sql(
    cluster.connectorPort,
    "create extension if not exists amcheck; insert into kept values (-1) on conflict do nothing",
  );
  const primary = await fingerprint(cluster.connectorPort);
  expect(primary).toMatchObject(before);
  for (const { member, port } of cluster.servers) {
    expect([member, await majorOf(port)]).toEqual([member, major]);
    await until(`${member} has the primary's data`, LIMITS, async () => {
      const own = JSON.stringify(await fingerprint(port));
      return (
        (own === JSON.stringify(primary) && (await checkIntegrity(port)) === "") ||
        notYet(`${own} ${await checkIntegrity(port)}`)
      );
    });
  }
  writer.start();
}
