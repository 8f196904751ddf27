/** MariaDB and MySQL: a binary log that is reset, a server that is opened or closed by hand, and the ladder of repairs. */
import { MARKER } from "../../../support/harness/marker.ts";
import { readdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { DATASERVICE } from "../../../support/harness/cluster.ts";
import { type Case, type Fault, Finding } from "../case.ts";
import type { Testbed } from "../testbed.ts";

const engines = ["mariadb", "mysql"] as const;
const RESET = /log-reset: .*RESET MASTER/;
const REPLAY_FAILED = /replay-failed: .*1062/;

function resetSql({ engine }: Testbed): string {
  return engine === "mysql" ? "RESET BINARY LOGS AND GTIDS" : "RESET MASTER";
}

async function switchTimes(testbed: Testbed, times: number): Promise<void> {
  for (let done = 0; done < times; done += 1) {
    await testbed.switchPrimary();
    await testbed.cluster.untilSettled();
  }
}

export function waitForProblem(testbed: Testbed, member: string, code: string): Promise<unknown> {
  return testbed.waitForStatus(code, ({ problems }) =>
    problems.some((problem) => problem.member === member && problem.code === code),
  );
}

async function ruinRelayLog(testbed: Testbed, replica: string): Promise<void> {
  const { dataDirectory } = testbed.cluster.member(replica);
  await testbed.sql(replica, "STOP REPLICA SQL_THREAD");
  await sleep(2_000);
  for (const name of readdirSync(dataDirectory).filter((each) => /relay.*\.\d+$/.test(each)))
    writeFileSync(join(dataDirectory, name), "garbage".repeat(1_000), { flag: "r+" });
  await testbed.sql(replica, "START REPLICA SQL_THREAD").catch(() => {});
}

async function expectIncident({ cluster }: Testbed, cause: RegExp): Promise<void> {
  const { incidents } = await cluster.client.incidents(DATASERVICE);
  const incident = JSON.stringify(await cluster.client.incident(DATASERVICE, incidents[0]?.id ?? 0));
  if (!cause.test(incident) || /no trace|older copy/.test(incident))
    throw new Finding(`the incident says: ${incident}`);
}

async function expectRecovery(testbed: Testbed, member: string): Promise<void> {
  const { status, stdout, stderr } = await testbed.rex(`datasource ${member} recover`);
  if (status !== 0) throw new Finding(`recover has failed: ${stdout}${stderr}`);
}

/** Changes a replica's data without a trace in its binary log. */
export function writeUnlogged(testbed: Testbed, member: string, statement: string): Promise<unknown> {
  const unguarded = testbed.engine === "mysql" ? ["SET GLOBAL super_read_only = 0"] : [];
  const guarded = testbed.engine === "mysql" ? ["SET GLOBAL super_read_only = 1"] : [];
  return testbed.sql(member, "SET sql_log_bin = 0", ...unguarded, statement, ...guarded);
}

/** Makes the replica's applier stop at a duplicate key. Returns that key. */
async function breakApplier(testbed: Testbed, replica: string): Promise<number> {
  const [row] = await testbed.write("SELECT max(id) + 1 AS id FROM items");
  const id = Number(row?.["id"]);
  await writeUnlogged(testbed, replica, `INSERT INTO items VALUES (${id}, 'unlogged ${MARKER}')`);
  await testbed.write(`INSERT INTO items VALUES (${id}, '${MARKER}')`);
  await waitForProblem(testbed, replica, "replay-failed");
  return id;
}

async function resetPrimary(testbed: Testbed, switches: number): Promise<Fault> {
  await switchTimes(testbed, switches);
  const { primary } = await testbed.roles();
  await testbed.sql(primary, resetSql(testbed));
  await testbed.waitForStatus("a successor", (status) => status.primary !== null && status.primary !== primary);
  await waitForProblem(testbed, primary, "log-reset");
  await expectIncident(testbed, /binary log of db\d was reset/);
  return { cause: RESET, mayLose: true };
}

export const CASES: Case[] = [
  { name: "repair/reset-log/first-primary", engines, setup: {}, inject: (testbed) => resetPrimary(testbed, 0) },
  { name: "repair/reset-log/after-switches", engines, inject: (testbed) => resetPrimary(testbed, 3) },
  {
    name: "repair/reset-log/everywhere",
    engines,
    needs: { members: 2 },
    inject: async (testbed) => {
      const { primary, replica } = await testbed.roles();
      await testbed.sql(replica, "STOP REPLICA", resetSql(testbed));
      await testbed.sql(primary, resetSql(testbed));
      return { cause: RESET, mayLose: true };
    },
  },
  {
    name: "repair/reset-log/while-the-agent-is-away",
    engines,
    inject: async (testbed) => {
      const { replica } = await testbed.roles();
      const host = testbed.cluster.host(replica);
      host.killAgent();
      await testbed.sql(replica, "STOP REPLICA", resetSql(testbed));
      await host.startAgent();
      return { cause: RESET };
    },
  },
  {
    name: "repair/reset-log/gtids-are-put-back",
    engines,
    inject: async (testbed) => {
      const { replica } = await testbed.roles();
      const [read, written] =
        testbed.engine === "mysql" ? ["gtid_executed", "gtid_purged"] : ["gtid_binlog_state", "gtid_binlog_state"];
      const [row] = await testbed.sql(replica, "STOP REPLICA", `SELECT @@global.${read} AS gtids`);
      await testbed.sql(replica, resetSql(testbed));
      await waitForProblem(testbed, replica, "log-reset");
      await sleep(3_000);
      await testbed.sql(replica, `SET GLOBAL ${written} = '${String(row?.["gtids"])}'`, "START REPLICA");
      return { forbidsClone: true };
    },
  },
  {
    name: "repair/opened-by-hand/recovered-at-once",
    engines,
    inject: async (testbed) => {
      const { replica } = await testbed.roles();
      await testbed.sql(replica, "SET GLOBAL read_only = 0");
      await testbed.waitForStatus("the cause", ({ problems }) =>
        problems.some(({ detail }) => detail.includes("read_only = 0")),
      );
      // It may have returned by itself meanwhile, and then the command is refused.
      await testbed.rex(`datasource ${replica} recover`);
      return { forbidsClone: true };
    },
  },
  {
    name: "repair/closed-by-hand/primary",
    engines,
    inject: async (testbed) => {
      const { primary } = await testbed.roles();
      await testbed.sql(primary, "SET GLOBAL read_only = 1");
      await testbed.waitForStatus("a successor", (status) => status.primary !== null && status.primary !== primary);
      await sleep(2_000);
      await expectIncident(testbed, /found read-only/);
      return { cause: /read_only = 1/ };
    },
  },
  {
    name: "repair/ladder/applier-is-tried-again",
    engines,
    inject: async (testbed) => {
      const { replica } = await testbed.roles();
      const id = await breakApplier(testbed, replica);
      await writeUnlogged(testbed, replica, `DELETE FROM items WHERE id = ${id}`);
      await expectRecovery(testbed, replica);
      return { forbidsClone: true };
    },
  },
  {
    name: "repair/ladder/applier-fails-again",
    engines,
    needs: { members: 3 },
    inject: async (testbed) => {
      const { replica } = await testbed.roles();
      await breakApplier(testbed, replica);
      await expectRecovery(testbed, replica);
      return {};
    },
  },
  {
    name: "repair/ladder/last-acknowledger",
    engines,
    needs: { isPair: false, members: 2, durability: "sync" },
    inject: async (testbed) => {
      const { replica } = await testbed.roles();
      await breakApplier(testbed, replica);
      const { status } = await testbed.rex(`datasource ${replica} recover`);
      if (status === 0) throw new Finding("recover has cloned the only replica that acknowledges commits");
      const sinceMs = performance.now();
      await testbed.waitFor("a commit", () => testbed.writer.lastWriteMs > sinceMs, { timeoutMs: 20_000 });
      return { cause: REPLAY_FAILED };
    },
  },
  {
    name: "repair/ladder/relay-log-is-garbage",
    engines,
    needs: { members: 3 },
    inject: async (testbed) => {
      const { replica } = await testbed.roles();
      await ruinRelayLog(testbed, replica);
      return {};
    },
  },
  {
    // Spec: CHOOSE-8
    name: "repair/ladder/acknowledged-relay-log-is-garbage",
    engines,
    needs: { isPair: false, members: 2, durability: "sync" },
    setup: {},
    inject: async (testbed) => {
      const { replica } = await testbed.roles();
      await ruinRelayLog(testbed, replica);
      await waitForProblem(testbed, replica, "replay-failed");
      const { status } = await testbed.rex(`datasource ${replica} recover`);
      if (status === 0) throw new Finding("recover has discarded a relay log with acknowledged commits");
      return { cause: /replay-failed: .*relay log/i };
    },
  },
  {
    name: "repair/ladder/host-forbids-clones",
    engines,
    setup: { server: { rebuild: "refuse" } },
    inject: async (testbed) => {
      const { replica } = await testbed.roles();
      await breakApplier(testbed, replica);
      const { status } = await testbed.rex(`datasource ${replica} recover`);
      if (status === 0) throw new Finding("recover has succeeded, although the host forbids a clone");
      await testbed.waitForStatus("the setting", ({ problems }) =>
        problems.some(({ remedy }) => remedy.includes('rebuild = "clone"')),
      );
      return { cause: REPLAY_FAILED };
    },
  },
];
