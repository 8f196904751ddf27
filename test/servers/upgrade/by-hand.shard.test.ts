/** The procedure by hand of docs/operate/upgrade-postgresql.md, with `--link`. Spec: UPGRADE-1 */
import { execFileSync } from "node:child_process";
import { dirname, join } from "node:path";
import { expect } from "vitest";
import { demoAccount } from "../../support/harness/postgres.ts";
import type { Stage } from "../../support/harness/stage.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { sql } from "../../support/harness/upgradable.ts";
import { NEW, OLD } from "../../support/harness/upgrade-versions.ts";
import { test } from "../../support/servers/fixtures.ts";
import { expectWhole, LIMITS, majorOf, startWriting } from "./outcome.ts";

const TIMEOUT = { timeout: 300_000 };

/** Does the steps 1 to 3. */
async function convertByHand(stage: Stage) {
  const running = await startWriting(stage, { count: 2, isSync: false });
  const { cluster, rex, down } = running;
  const host = cluster.host("db1");
  const { dataDirectory: old, socketDirectory } = host.plan.server!.member;
  await sql(cluster.connectorPort, "alter system set work_mem = '13MB'");
  await rex("set policy maintenance");
  await host.stopServer("fast");
  await until("the end of the reign", LIMITS, async () => (await cluster.status()).primary === null);
  down.add("db1");
  await host.endAgent();
  const commands = `rm ${old}/standby.signal
    initdb -D new -E UTF8 --locale=C -U postgres -A trust --data-checksums -N
    pg_upgrade --link -b ${OLD.binDirectory} -B ${NEW.binDirectory} -d ${old} -D new -s ${socketDirectory} -U postgres
    postgres --single -D new template1 < /dev/null
    cp -p ${old}/*.conf new/`;
  const env = { PATH: `${NEW.binDirectory}:/usr/bin:/bin`, LC_ALL: "C" };
  execFileSync("sh", ["-ec", commands], {
    cwd: dirname(old),
    env,
    timeout: LIMITS.deadlineMs,
    ...(await demoAccount()),
  });
  return { ...running, host, fresh: join(dirname(old), "new") };
}

test(
  "after pg_upgrade by hand and `datasource db1 upgraded`, settings are kept, and no reader is sent to the old-version replica",
  TIMEOUT,
  async ({ ownStage }) => {
    const { cluster, rex, host, fresh } = await convertByHand(ownStage);
    const member = { ...host.plan.server!.member, dataDirectory: fresh };
    await host.replaceServer({ binDirectory: NEW.binDirectory, member });
    await until("the new cluster", LIMITS, async () => /wrong-system/.test(await rex("ls --json")));
    await rex("datasource db1 upgraded");
    expect(await sql(cluster.connectorPort, "show work_mem")).toEqual([{ work_mem: "13MB" }]);
    await until("the replica is named", LIMITS, async () => {
      const { problems } = await cluster.status();
      const codes = problems.flatMap((each) => (each.member === "db2" ? [each.code] : []));
      return codes.join() === "other-version" || notYet(codes.join());
    });
    expect(await rex("ls")).not.toMatch(/db2\(slave:ONLINE/);
    expect(await majorOf(cluster.readOnlyPort)).toBe(NEW.major);
    await expect(rex("datasource db2 provision")).rejects.toThrow(/upgrade-postgresql.md/);
  },
);

test(
  "after `pg_upgrade --link` by hand, a failover to the old-version replica loses nothing, and reports no loss",
  TIMEOUT,
  async ({ ownStage }) => {
    const running = await convertByHand(ownStage);
    const { cluster, rex, down } = running;
    down.delete("db1");
    await until(
      "the agent",
      LIMITS,
      async () => !/agent-silent/.test(await rex("ls --json")) && running.host.isAgentRunning,
    );
    await rex("datasource db1 fail");
    await rex("failover");
    await rex("datasource db1 provision");
    await rex("set policy automatic");
    await expectWhole(running, OLD.major);
    expect((await cluster.status()).problems?.map(({ code }) => code)).not.toContain("writes-lost");
    expect(await rex("incidents last")).toMatch(/unlogged\s+tables[^]*Nothing\s+else\s+was\s+lost/);
  },
);
