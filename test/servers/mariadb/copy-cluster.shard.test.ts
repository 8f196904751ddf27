/**
 * A cluster whose hosts have no `clone_command`, and at first allow no rebuilds: one agent copies from another.
 * Spec: PEER-5, PROVISION-1, RECOVER-1
 */
import { mkdirSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { createConnection } from "mysql2/promise";
import { afterAll, expect, test } from "vitest";
import { getSocketPath } from "../../../agent/engine/binlog/options.ts";
import { findBackupProgram } from "../../../agent/engine/mariadb/copy-source.ts";
import { FIRST_PRIMARY, type RealCluster } from "../../support/harness/cluster.ts";
import { AGENT, MARIADB, mariadbDirectory, REPLICATOR } from "../../support/harness/mariadb.ts";
import { Stage } from "../../support/harness/stage.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { POLL_LIMITS } from "../binlog/watched.ts";
import { runAsAgent } from "../engine-contract/mysql-clients.ts";

const stage = await Stage.open(() => {}, {
  ...MARIADB,
  settings: (member) => {
    const { clone_command: _, ...settings } = MARIADB.settings(member);
    return settings;
  },
});
let cluster: RealCluster;

afterAll(async () => {
  const left = await stage.end();
  if (left.length > 0) throw new Error(`left behind: ${left.join(", ")}`);
});

test("`provision` works with only the replication password in the password file, and the primary keeps its epoch", async () => {
  const passwords = join(stage.tempdir, "passwords");
  writeFileSync(passwords, "", { mode: 0o600 });
  cluster = await stage.cluster({ server: { rebuild: "refuse", password_file: passwords } });
  const { epoch } = await cluster.untilOnline();
  const { member } = cluster.host(FIRST_PRIMARY).plan.server!;
  const connection = await createConnection({ socketPath: getSocketPath(member), user: AGENT });
  await connection.query(`ALTER USER ${REPLICATOR}@'%' IDENTIFIED BY 'secret'`);
  await connection.end();
  writeFileSync(passwords, `[${REPLICATOR}]\npassword = secret\n`);
  expect(await cluster.rex(["datasource", "db3", "provision"])).toMatchObject({ status: 0 });
  expect(await cluster.untilOnline()).toMatchObject({ epoch, primary: FIRST_PRIMARY });
});

function untilProblem(code: string, text: RegExp) {
  return until(`${code} of db3`, POLL_LIMITS, async () => {
    const { problems } = await cluster.status();
    const found = problems.find((each) => each.member === "db3" && each.code === code);
    return found && text.test(`${found.detail} ${found.remedy}`) ? found : notYet(JSON.stringify(problems));
  });
}

test("`ls` reports a replica's harmless errant transaction, and the remedy repairs the replica without a clone", async () => {
  await runAsAgent(cluster.member("db3"), "FLUSH STATUS");
  await untilProblem("diverged", /./);
  const { facts, commands = [] } = await untilProblem("errant-transactions", /without a clone/);
  expect(facts).toMatchObject({
    count: 1,
    gtids: [expect.stringMatching(/^0-\d+-\d+$/)],
    statements: ["FLUSH STATUS"],
  });
  const { status, stdout } = await cluster.rex(commands.join().split(" "));
  expect([status, stdout]).toEqual([0, expect.stringContaining("without a copy")]);
  await cluster.untilOnline();
});

/** A directory of programs whose `mbstream` does not end before there is a file `gate`. */
function withSlowUnpacking(gate: string): string {
  const directory = join(stage.tempdir, "bin");
  mkdirSync(directory);
  symlinkSync(join(mariadbDirectory(), "mariadbd"), join(directory, "mariadbd"));
  const real = findBackupProgram({ binDirectory: mariadbDirectory(), applicationName: "db3" }, "mbstream");
  const script = `#!/bin/sh -e\n${real} "$@"\nuntil [ -e ${gate} ]; do sleep 0.1; done\n`;
  writeFileSync(join(directory, "mbstream"), script, { mode: 0o755 });
  return directory;
}

test("`recover` of a replica whose data differs is refused until rebuilds are enabled, and then shows the clone's progress", async () => {
  await runAsAgent(cluster.member("db3"), "CREATE TABLE app.mine (id INT)");
  await untilProblem("diverged", /./);
  await untilProblem("errant-transactions", /CREATE TABLE app\.mine .*needs a clone/);
  const refused = await cluster.rex(["datasource", "db3", "recover"]);
  expect([refused.status, refused.stdout]).toEqual([1, expect.stringContaining("rebuilds are disabled")]);

  const db3 = cluster.host("db3");
  const gate = join(stage.tempdir, "gate");
  await db3.replaceServer({
    binDirectory: withSlowUnpacking(gate),
    more: { ...db3.plan.server?.more, rebuild: "clone" },
  });
  const recovery = cluster.rex(["datasource", "db3", "recover"]);
  await untilProblem("provisioning", /[\d.]+ of [\d.]+ MB, about .* left/).finally(() => writeFileSync(gate, ""));
  const { status, stdout } = await recovery;
  expect([status, stdout]).toEqual([0, expect.stringMatching(/CREATE TABLE app\.mine .*mariadb-binlog .*\.diverged-/)]);
  expect(await cluster.untilOnline()).toMatchObject({ primary: FIRST_PRIMARY });
});
