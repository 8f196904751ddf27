/**
 * What an operator restores from the archive to the latest moment has every row of the primary, whatever has become of its
 * predecessors: one was stopped in good order, one has died with its archiver behind and never comes back, one crashed.
 */
import { chmodSync, mkdirSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { launchServer } from "../../support/harness/server.ts";
import { mustBeOk, Replicated, STEP_MS, type Node } from "./replicated.ts";
import { newestOnly } from "../../support/servers/servers.ts";
import { until } from "../../support/harness/until.ts";

describe.each(newestOnly)("on PostgreSQL $major", (server) => {
  let cluster: Replicated;
  let archive: string;
  /** A backup from before everything. */
  let backup: Node;

  beforeAll(async () => {
    cluster = await Replicated.make(server, {
      count: 4,
      settings: (directory) => [
        "archive_mode = on",
        // As the manual has it: a file that is there is never written again.
        `archive_command = 'test ! -e ${directory}/archive/halt && test ! -f ${directory}/archive/%f && cp %p ${directory}/archive/%f'`,
        `restore_command = 'cp ${directory}/archive/%f %p'`,
      ],
    });
    archive = join(cluster.directory, "archive");
    mkdirSync(archive);
    chmodSync(archive, 0o777);
    backup = cluster.nodes.pop() as Node;
    await cluster.open();
  });

  afterAll(async () => {
    cluster.nodes.push(backup);
    await cluster.remove();
  });

  let written = 0;

  async function write(node: Node): Promise<void> {
    for (let segment = 0; segment < 3; segment += 1) {
      written += 1;
      await cluster.sql(node, `INSERT INTO kept VALUES (${written})`);
      await cluster.sql(node, "SELECT pg_switch_wal()");
    }
    written += 1;
    await cluster.sql(node, `INSERT INTO kept VALUES (${written})`);
  }

  async function lose(node: Node, replicas: Node[]): Promise<void> {
    for (const replica of replicas) await cluster.untilSame(node, replica);
    await cluster.kill(node);
  }

  // Spec: SLOT-2
  test("a restore to the latest moment has every row", async () => {
    const [first, second, third] = cluster.nodes as [Node, Node, Node];
    await write(first);
    await cluster.untilSame(first, second);
    mustBeOk(await cluster.fence(first));
    mustBeOk(await second.engine.promote(5, STEP_MS));
    mustBeOk(await first.engine.start(STEP_MS));
    for (const { engine } of [first, third]) mustBeOk(await engine.follow(second.engine.endpoint, STEP_MS));
    await write(second);

    writeFileSync(join(archive, "halt"), "");
    await write(second);
    await lose(second, [first, third]);
    mustBeOk(await third.engine.promote(6, STEP_MS));
    rmSync(join(archive, "halt"));
    mustBeOk(await first.engine.follow(third.engine.endpoint, STEP_MS));
    await write(third);

    // A kill between a copy and its mark leaves a file at which this `archive_command` fails for ever.
    await until("the archiver is idle", () => {
      const marks = readdirSync(join(third.member.dataDirectory, "pg_wal", "archive_status"));
      return isWithoutHoles(readdirSync(archive)) && !marks.some((name) => name.endsWith(".ready"));
    });
    await lose(third, [first]);
    mustBeOk(await cluster.fence(third));
    mustBeOk(await third.engine.start(STEP_MS));
    mustBeOk(await third.engine.promote(9, STEP_MS));
    await write(third);
    const [last] = await cluster.sql(third, "SELECT pg_walfile_name(pg_switch_wal()) AS file");
    await until("the archive has the last", () => readdirSync(archive).includes(String(last?.["file"])));
    await until("the archive has what was behind", () => isWithoutHoles(readdirSync(archive)));
    const histories = () => readdirSync(archive).filter((name) => name.endsWith(".history"));
    await until("the archive has the histories from 2 to 9", () => histories().length === 8);

    const { dataDirectory } = backup.member;
    cluster.configure(backup, ["archive_mode = off"]);
    rmSync(join(dataDirectory, "standby.signal"), { force: true });
    writeFileSync(join(dataDirectory, "recovery.signal"), "");
    await launchServer(backup.member, cluster);
    await until("it is restored", async () => {
      const [row] = await cluster.sql(backup, "SELECT pg_is_in_recovery() AS value");
      return row?.["value"] === false;
    });
    expect(await cluster.count(backup)).toBe(written);
  });
});

/** Whether each segment number is there, on whatever timeline. */
function isWithoutHoles(files: string[]): boolean {
  const segments = files.filter((name) => /^[0-9A-F]{24}$/.test(name));
  const numbers = new Set(segments.map((name) => Number.parseInt(name.slice(16), 16)));
  return numbers.size === Math.max(...numbers);
}
