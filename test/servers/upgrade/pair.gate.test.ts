/** `upgrade to` on a synchronous pair, under writes. Spec: UPGRADE-2, UPGRADE-4 */
import { existsSync, statSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished } from "vitest";
import { openSession } from "../../support/harness/session.ts";
import { sql } from "../../support/harness/upgradable.ts";
import { NEW, OLD } from "../../support/harness/upgrade-versions.ts";
import { test } from "../../support/servers/fixtures.ts";
import { expectWhole, majorOf, startWriting } from "./outcome.ts";

test(
  "in a major upgrade of a pair, clients notice only a pause, and the replica is upgraded without a clone",
  { timeout: 300_000 },
  async ({ stage }) => {
    const running = await startWriting(stage, { count: 2 });
    const { cluster, rex, writer } = running;
    for (const { port } of cluster.servers) await sql(port, "alter system set work_mem = '13MB'");
    const { client: idle } = openSession(cluster.connectorPort);
    await idle.connect();
    onTestFinished(() => idle.end());
    await idle.query("set application_name = 'kept'");
    await idle.query("prepare one as select count(*)::int as n from orders");
    const [file] = await sql<{ path: string }>(cluster.connectorPort, "select pg_relation_filepath('orders') as path");
    const old = cluster.host("db2").plan.server!.member.dataDirectory;
    const inode = statSync(join(old, file!.path)).ino;

    expect(await rex(`upgrade to ${NEW.major} --check`)).toMatch(/Clients will wait for about \d+ s/);
    expect(await majorOf(cluster.connectorPort)).toBe(OLD.major);
    const transcript = await rex(`upgrade to ${NEW.major}`);
    expect(transcript).not.toMatch(/Cloning|FAILED/);

    expect(writer.errors).toEqual([]);
    expect((await idle.query("execute one")).rows).toEqual([{ n: 4_286 }]);
    expect((await idle.query("show application_name")).rows).toEqual([{ application_name: "kept" }]);
    await expectWhole(running, NEW.major);
    const data = cluster.host("db2").plan.server!.member.dataDirectory;
    const [renamed] = await sql<{ path: string }>(
      cluster.connectorPort,
      "select pg_relation_filepath('orders') as path",
    );
    expect(statSync(join(data, renamed!.path)).ino).toBe(inode);
    for (const { port } of cluster.servers) expect(await sql(port, "show work_mem")).toEqual([{ work_mem: "13MB" }]);
    // An unlogged table is empty after any restart.
    expect(await sql(cluster.connectorPort, "insert into scratch values (1) returning n")).toEqual([{ n: 1 }]);
    expect(await sql(cluster.connectorPort, "select from pg_stats where tablename = 'parts' limit 1")).toHaveLength(1);
    await rex("validate");
    expect(await rex("events")).not.toMatch(/problem-raised.*severity=(?:critical|warning)|to=failed/);

    await rex("upgrade finish");
    expect(existsSync(old)).toBe(false);
    const { epoch } = await cluster.untilSettled();
    await cluster.host("db1").kill();
    expect((await cluster.untilPrimary({ afterEpoch: epoch })).primary).toBe("db2");
    await rex("recover");
    await expectWhole(running, NEW.major);
  },
);
