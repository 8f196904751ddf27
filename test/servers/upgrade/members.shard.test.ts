/** `upgrade to` with three members, with a primary that is lost for good, and with what it refuses. Spec: UPGRADE-4, UPGRADE-5 */
import { appendFileSync, cpSync, readFileSync, rmSync, truncateSync } from "node:fs";
import { join } from "node:path";
import { expect } from "vitest";
import { DATASERVICE, type RealCluster } from "../../support/harness/cluster.ts";
import { findMarker, MARKER } from "../../support/harness/marker.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { crashHost, sql } from "../../support/harness/upgradable.ts";
import { NEW, OLD } from "../../support/harness/upgrade-versions.ts";
import { test } from "../../support/servers/fixtures.ts";
import { untilStep } from "./faults.ts";
import { expectWhole, LIMITS, majorOf, startWriting, untilEnded } from "./outcome.ts";

const TIMEOUT = { timeout: 400_000 };
const UPGRADE = { command: "upgrade", version: NEW.major } as const;

test(
  "during a major upgrade, readers are served while writes pause, and never by an old-version replica once writes resume",
  TIMEOUT,
  async ({ ownStage }) => {
    const running = await startWriting(ownStage, { count: 3, isSync: false });
    const { cluster, writer } = running;
    const { op } = await cluster.client.command(DATASERVICE, UPGRADE);
    await untilStep(cluster, "converting");
    expect(await majorOf(cluster.readOnlyPort)).toBe(OLD.major);
    expect(await majorOf(cluster.connectorPort)).toBe(NEW.major);
    for (let count = 0; count < 20; count += 1) expect(await majorOf(cluster.readOnlyPort)).toBe(NEW.major);
    const { code, transcript } = await untilEnded(cluster, op);
    expect([code, transcript.filter((line) => /Cloning|FAILED/.test(line)), writer.errors]).toEqual(["", [], []]);
    await expectWhole(running, NEW.major);
    expect(await running.rex("incidents")).toMatch(/upgrade of db1 +planned/);
    const report = (await running.rex("incidents last")).replaceAll(/\s+/g, " ");
    expect(report).toMatch(/unlogged tables were emptied: \S*scratch.* Nothing else was lost/);
  },
);

test("a major upgrade clones a replica that lags or has a truncated table file", TIMEOUT, async ({ ownStage }) => {
  const running = await startWriting(ownStage, { count: 3 });
  const { cluster } = running;
  const [file] = await sql<{ path: string }>(cluster.connectorPort, "select pg_relation_filepath('orders') as path");
  const { op } = await cluster.client.command(DATASERVICE, UPGRADE);
  await sql(cluster.member("db3").port, "select pg_wal_replay_pause()");
  await untilStep(cluster, "converting");
  // The replica has nothing left to write there once it has made a restartpoint.
  await sql(cluster.member("db2").port, "checkpoint");
  truncateSync(join(cluster.member("db2").dataDirectory, file!.path), 8_192);
  const { code, transcript } = await untilEnded(cluster, op);
  expect([code, transcript.filter((line) => line.startsWith("Cloning"))]).toEqual([
    "",
    [
      expect.stringMatching(/db2, because its file .* has 8192 bytes/),
      expect.stringMatching(/db3, because it has not replayed/),
    ],
  ]);
  await expectWhole(running, NEW.major);
});

test("a replica that is down during a major upgrade is upgraded when it returns", TIMEOUT, async ({ ownStage }) => {
  const running = await startWriting(ownStage, { count: 3 });
  const { cluster, down, rex } = running;
  const { op } = await cluster.client.command(DATASERVICE, UPGRADE);
  await untilStep(cluster, "converting");
  down.add("db3");
  await crashHost(cluster, "db3");
  expect(await untilEnded(cluster, op)).toMatchObject({ code: "upgrade-unfinished" });
  await expect(rex("upgrade finish")).rejects.toThrow(/db3 must first get the dataservice's version/);
  down.delete("db3");
  await expectWhole(running, NEW.major);
  await until("`upgrade finish` works", LIMITS, () =>
    rex("upgrade finish").catch((error: Error) => notYet(error.message)),
  );
});

/** Returns the next command that `ls` asks for. While promises are running out, it names `failover --force` only as an option. */
function untilAskedFor(cluster: RealCluster) {
  return until("`ls` names `upgrade undo`, or a primary without a lease", LIMITS, async () => {
    const { problems } = await cluster.status();
    const named = problems.flatMap(({ facts, commands = [] }) =>
      commands.filter((command) => command === (facts?.["isAlone"] ? "failover --force" : "upgrade undo")),
    );
    return named[0] ?? notYet(JSON.stringify(problems));
  });
}

async function declareDead({ cluster, rex }: Awaited<ReturnType<typeof startWriting>>, op: number) {
  // Until the upgrade has ended, `upgrade undo` is refused with the advice to wait for that.
  await untilEnded(cluster, op);
  await expect(rex("upgrade undo")).rejects.toThrow("run `failover --force` first");
  const answer = await until("`failover --force` is accepted", LIMITS, async () => {
    const said = await rex("failover --force").catch(String);
    return said.includes("try again in") ? notYet(said) : said;
  });
  expect(answer).toContain("IS DECLARED DEAD");
  await until(
    "`ls` names `upgrade undo`",
    LIMITS,
    async () => (await untilAskedFor(cluster)) === "upgrade undo" || notYet("it names `failover --force`"),
  );
}

for (const isAwayForLong of [false, true])
  test(
    `if the upgraded primary is lost ${isAwayForLong ? "after its replica was away for long" : "at once"}, the commands that \`ls\` names make the old-version replica the primary`,
    TIMEOUT,
    async ({ ownStage }) => {
      const running = await startWriting(ownStage, { count: 2 });
      const { cluster, down, rex } = running;
      const { op } = await cluster.client.command(DATASERVICE, UPGRADE);
      await untilStep(cluster, "converting");
      down.add("db2");
      cluster.host("db2").killAgent();
      await (isAwayForLong ? untilEnded(cluster, op) : untilStep(cluster, "moving"));
      down.add("db1");
      await crashHost(cluster, "db1");
      down.delete("db2");
      // A primary whose replica was silent writes without a lease, so only the operator can say that it is lost. That also
      // happens in the first case if `pg_upgrade` is slow.
      const command = await untilAskedFor(cluster);
      expect(["failover --force", ...(isAwayForLong ? [] : ["upgrade undo"])]).toContain(command);
      if (command === "failover --force") await declareDead(running, op);
      expect(await rex("upgrade undo")).toMatch(/ALL WRITES ON db1 SINCE .* ARE LOST/);
      expect((await cluster.status()).primary).toBe("db2");
      down.delete("db1");
      // With `sync 1`, no commit on the new version was acknowledged.
      await expectWhole(running, OLD.major);
      await until("the end", LIMITS, () => rex("upgrade finish").catch((error: Error) => notYet(error.message)));
      await rex(`upgrade to ${NEW.major} --check`);
    },
  );

test(
  "a coordinator restored from a copy made before a major upgrade accepts the upgraded servers",
  TIMEOUT,
  async ({ ownStage }) => {
    const running = await startWriting(ownStage, { count: 2 });
    const { cluster, rex } = running;
    const [data, copy] = [join(cluster.directory, "coordinator/data"), join(cluster.directory, "copy")];
    const copyState = async (from: string, to: string): Promise<void> => {
      await cluster.coordinator.kill();
      rmSync(to, { recursive: true, force: true });
      cpSync(from, to, { recursive: true });
      await cluster.coordinator.start();
    };
    await copyState(data, copy);
    await until("the upgrade", LIMITS, () =>
      rex(`upgrade to ${NEW.major}`).catch((error: Error) => notYet(error.message)),
    );
    await copyState(copy, data);
    await until("the restoration", LIMITS, async () => /RESTORED/.test(await rex("ls")));
    await rex("set policy automatic");
    await expectWhole(running, NEW.major);
    await rex("switch to db2");
  },
);

test(
  "an upgrade to a wrong version, or with incompatible tables or settings, is refused with the reason, and nothing changes",
  TIMEOUT,
  async ({ ownStage }) => {
    const running = await startWriting(ownStage, { count: 2 });
    const { cluster, rex, writer } = running;
    const upgrade = () => rex(`upgrade to ${NEW.major}`);
    await expect(rex(`upgrade to ${OLD.major}`)).rejects.toThrow(/name a later major version/);
    await expect(rex("upgrade to 99")).rejects.toThrow(/install PostgreSQL 99 on this host/);
    await sql(cluster.connectorPort, "create table refers (procedure regproc)");
    await expect(upgrade()).rejects.toThrow(/reg\* data types[^]*upgrade-refused/);
    await sql(cluster.connectorPort, "drop table refers");
    await sql(cluster.connectorPort, "create database frozen allow_connections false");
    await expect(upgrade()).rejects.toThrow(/to allow connections \(frozen\)[^]*upgrade-refused/);
    await sql(cluster.connectorPort, "drop database frozen");
    // This setting is gone in version 17.
    await sql(cluster.member("db2").port, "alter system set old_snapshot_threshold = -1");
    await expect(upgrade()).rejects.toThrow(/FAILED: db2: .*old_snapshot_threshold/);
    await sql(cluster.member("db2").port, "alter system reset old_snapshot_threshold");
    expect(writer.errors).toEqual([]);
    await expectWhole(running, OLD.major);
  },
);

test(
  "a major upgrade keeps each host's own files in the data directory, and reports dropped slots and terminated transactions",
  TIMEOUT,
  async ({ ownStage }) => {
    const running = await startWriting(ownStage, { count: 2 });
    const { cluster, rex } = running;
    for (const { member, port } of cluster.servers) {
      await sql(port, `copy (select 'clerk') to program 'mkdir -p scripts logs/pg; tee reporters > scripts/${member}'`);
      appendFileSync(
        join(cluster.member(member).dataDirectory, "pg_hba.conf"),
        "host all @reporters 127.0.0.2/32 scram-sha-256\n",
      );
      await sql(port, "alter system set logging_collector = on");
      await sql(port, "alter system set log_directory = 'logs/pg'");
    }
    await sql(cluster.connectorPort, "select pg_create_physical_replication_slot('barman')");
    const { client } = cluster.database.open(cluster.connectorPort);
    await client.connect();
    await client.query("begin; insert into scratch values (2)");
    const transcript = await rex(`upgrade to ${NEW.major}`);
    await client.end();
    expect(transcript).toMatch(/WARNING: db1: pg_upgrade drops physical slots \(barman\)/);
    expect(transcript).toMatch(/TERMINATED 1 OPEN TRANSACTION/);
    expect(transcript).not.toMatch(/Cloning|FAILED/);
    expect(await rex(`upgrade to ${NEW.major} --check`)).toMatch(/Nothing is checked/);
    await rex("upgrade finish");
    await expectWhole(running, NEW.major);
    for (const { member, port } of cluster.servers)
      expect(await sql(port, `select pg_read_file('scripts/${member}') as text`)).toEqual([{ text: "clerk\n" }]);
  },
);

// Spec: DATA-1
test(
  "a value that an index's function raises during a major upgrade stays on its host",
  TIMEOUT,
  async ({ ownStage }) => {
    const { cluster, rex } = await startWriting(ownStage, { count: 2 });
    const upgrade = () => rex(`upgrade to ${NEW.major}`).catch(String);
    const raiseIf = (condition: string, label: string) =>
      sql(
        cluster.connectorPort,
        `create or replace function known(email text) returns text immutable language plpgsql as $$ begin
        if ${condition} then raise '${label} %', email; end if;
        return email;
      end $$`,
      );
    const expectOnlyOnHost = async (label: string) => {
      const logs = cluster.servers.flatMap(({ member }) => [
        cluster.member(member).logFile,
        join(cluster.host(member).plan.directory, "agent.log"),
      ]);
      expect(logs.some((path) => readFileSync(path, "utf8").includes(`${label} ${MARKER}`))).toBe(true);
      expect(await findMarker(cluster)).toEqual([]);
    };
    const isNew = `current_setting('server_version_num')::int >= ${NEW.major}0000`;
    await sql(cluster.connectorPort, `create table users (email text); insert into users values ('${MARKER}')`);

    // The rehearsal has no rows, but building an index evaluates the constants in its definition.
    await raiseIf("not exists (select from public.users)", "restored");
    await sql(cluster.connectorPort, `create index others on users (email) where email <> known('${MARKER}')`);
    await cluster.untilSettled();
    expect(await upgrade()).toContain("cannot restore its schema");
    await expectOnlyOnHost("restored");

    await raiseIf(isNew, "upgraded");
    await cluster.untilSettled();
    expect(await upgrade()).toContain("pg_upgrade stops at its first error");
    await expectOnlyOnHost("upgraded");

    await raiseIf(isNew, "analyzed");
    await sql(cluster.connectorPort, "drop index others; create index on users (known(email))");
    await cluster.untilSettled();
    expect(await upgrade()).toMatch(/ERROR: +P0001/);
    await expectOnlyOnHost("analyzed");
  },
);
