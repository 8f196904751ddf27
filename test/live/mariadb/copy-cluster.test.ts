/**
 * A cluster whose hosts have no `clone_command`, and allow no rebuilds: one agent copies from another.
 * Spec: PEER-5, PROVISION-1
 */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { createConnection } from "mysql2/promise";
import { afterAll, expect, test } from "vitest";
import { socketPathOf } from "../../../agent/engine/binlog/options.ts";
import { FIRST_PRIMARY } from "../../../harness/cluster.ts";
import { AGENT, MARIADB, REPLICATOR } from "../../../harness/mariadb.ts";
import { Stage } from "../../../harness/stage.ts";

const stage = await Stage.open(() => {}, {
  ...MARIADB,
  settings: (member) => {
    const { clone_command: _, ...settings } = MARIADB.settings(member);
    return settings;
  },
});

afterAll(async () => {
  const left = await stage.end();
  if (left.length > 0) throw new Error(`left behind: ${left.join(", ")}`);
});

test("`provision` needs a password for replicas and nothing else, and the primary keeps its epoch", async () => {
  const passwords = join(stage.tempdir, "passwords");
  writeFileSync(passwords, "", { mode: 0o600 });
  const cluster = await stage.cluster({ server: { rebuild: "refuse", password_file: passwords } });
  const { epoch } = await cluster.untilOnline();
  const { member } = cluster.host(FIRST_PRIMARY).plan.server!;
  const connection = await createConnection({ socketPath: socketPathOf(member), user: AGENT });
  await connection.query(`ALTER USER ${REPLICATOR}@'%' IDENTIFIED BY 'secret'`);
  await connection.end();
  writeFileSync(passwords, `[${REPLICATOR}]\npassword = secret\n`);
  expect(await cluster.rex(["datasource", "db3", "provision"])).toMatchObject({ status: 0 });
  expect(await cluster.untilOnline()).toMatchObject({ epoch, primary: FIRST_PRIMARY });
});
