/** A standby that follows a successor does not replay what the former primary has archived too late. */
import { chmodSync, copyFileSync, mkdirSync, readdirSync, rmSync } from "node:fs";
import { join } from "node:path";
import { afterEach, expect, test } from "vitest";
import { isArchiveBlocked } from "../../../agent/engine/postgres/archive/restore-command.ts";
import { launchServer } from "../../support/harness/server.ts";
import { server } from "../../support/servers/servers.ts";
import { mustBeOk, type Node, Replicated, STEP_MS } from "./replicated.ts";
import { until } from "../../support/harness/until.ts";

let cluster: Replicated;
let archive: string;

afterEach(() => cluster.remove());

function copyToArchive({ member }: Node, file: string): void {
  copyFileSync(join(member.dataDirectory, "pg_wal", file), join(archive, file));
  chmodSync(join(archive, file), 0o644);
}

async function currentSegment(node: Node): Promise<string> {
  const [row] = await cluster.sql(node, "SELECT pg_walfile_name(pg_current_wal_lsn()) AS file");
  return String(row?.["file"]);
}

/** Freezes both replicas. Then the primary archives a row that neither has. */
async function cutOffPrimary(startedBy: string): Promise<[Node, Node]> {
  cluster = await Replicated.make(server, { count: 3 });
  archive = join(cluster.directory, "archive");
  mkdirSync(archive, { mode: 0o755 });
  for (const node of cluster.nodes) cluster.configure(node, [`restore_command = 'cp ${archive}/%f "%p"'`]);
  const [primary, successor, other] = [cluster.node(0), cluster.node(1), cluster.node(2)];
  if (startedBy === "hand") await launchServer(other.member, cluster);
  await cluster.open();
  mustBeOk(await other.engine.freeze(STEP_MS));
  await cluster.untilSame(primary, successor);
  mustBeOk(await successor.engine.freeze(STEP_MS));
  await cluster.sql(primary, "INSERT INTO kept VALUES (1)");
  copyToArchive(primary, await currentSegment(primary));
  await cluster.kill(primary);
  return [successor, other];
}

// Spec: CHOOSE-8
test.each(server.major < 14 ? ["its agent"] : ["its agent", "hand"])(
  "a standby started by %s follows the new primary, and does not replay WAL that the old primary archived after being cut off",
  async (startedBy) => {
    const [successor, other] = await cutOffPrimary(startedBy);
    mustBeOk(await other.engine.follow(successor.engine.endpoint, STEP_MS));
    await until("the stream", async () => (await other.engine.observe()).receiver.streaming);
    mustBeOk(await successor.engine.promote(3, STEP_MS));
    await cluster.sql(successor, "INSERT INTO kept VALUES (2), (3)");
    await cluster.untilSame(successor, other);
    expect(await cluster.sql(other, "SELECT n FROM kept ORDER BY n")).toEqual([{ n: 2 }, { n: 3 }]);
    await until("the archive opens", async () => {
      const [row] = await cluster.sql(other, "SHOW restore_command");
      return String(row?.["restore_command"]).includes(archive) && !isArchiveBlocked(other.member.dataDirectory);
    });
  },
);

test("a standby fetches from the archive the WAL that the new primary has removed", async () => {
  const [successor, other] = await cutOffPrimary("its agent");
  mustBeOk(await successor.engine.promote(3, STEP_MS));
  const file = await currentSegment(successor);
  await cluster.sql(successor, "INSERT INTO kept VALUES (2), (3)");
  await cluster.sql(successor, "SELECT pg_switch_wal()");
  await cluster.sql(successor, "CHECKPOINT");
  const wal = join(successor.member.dataDirectory, "pg_wal");
  copyToArchive(successor, file);
  for (const name of readdirSync(wal).filter((each) => each.endsWith(file.slice(8)))) rmSync(join(wal, name));
  mustBeOk(await other.engine.follow(successor.engine.endpoint, STEP_MS));
  await cluster.untilSame(successor, other);
  expect(await cluster.sql(other, "SELECT n FROM kept ORDER BY n")).toEqual([{ n: 2 }, { n: 3 }]);
});
