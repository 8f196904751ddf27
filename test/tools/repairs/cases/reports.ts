/** Failovers and switches whose reports are hard to get right. The checker compares every report with the client's history. */
import { setTimeout as sleep } from "node:timers/promises";
import type { IncidentLine } from "#shared/protocol/incidents.ts";
import { TIMINGS } from "#shared/domain/timing.ts";
import { DATASERVICE } from "../../../support/harness/cluster.ts";
import { type Case, type Fault, Finding } from "../case.ts";
import type { Testbed } from "../testbed.ts";
import { historyOf } from "../writer.ts";

const COORDINATOR_AWAY_MS = 25_000;

function waitForSuccessor(testbed: Testbed, old: string): Promise<unknown> {
  return testbed.waitFor("a successor", async () => (await lastIncident(testbed, old))?.toWallMs);
}

async function lastIncident({ cluster }: Testbed, old: string): Promise<IncidentLine | undefined> {
  const { incidents } = await cluster.client.incidents(DATASERVICE);
  return incidents.find(({ oldPrimary, kind }) => oldPrimary === old && kind !== "interruption");
}

async function expectLoss(testbed: Testbed, old: string, text: RegExp): Promise<void> {
  const { loss } = (await lastIncident(testbed, old)) ?? {};
  if (!text.test(loss?.text ?? "")) throw new Finding(`the incident says: ${loss?.text}`);
}

/** Kills the primary while the application's database has this `synchronous_commit`. Returns that primary. */
async function killWithCommits(testbed: Testbed, value: string): Promise<string> {
  const { primary } = await testbed.roles();
  const [row] = await testbed.write("select current_database() as name");
  await testbed.sql(primary, `alter database "${String(row?.["name"])}" set synchronous_commit = ${value}`);
  // The last commits must still be in memory when the server dies.
  for (const member of testbed.members)
    await testbed.sql(member, "alter system set wal_writer_delay = '10s'", "select pg_reload_conf()");
  // Only a new session reads the setting.
  await testbed.writer.stop();
  testbed.writer.start();
  await sleep(4_000);
  await testbed.cluster.host(primary).kill();
  await waitForSuccessor(testbed, primary);
  return primary;
}

async function writeAsRootThroughSwitch(testbed: Testbed): Promise<Fault> {
  const { primary } = await testbed.roles();
  const stop = new AbortController();
  const writing = (async () => {
    for (let id = 1_000; !stop.signal.aborted; id += 1) {
      await testbed.sql(primary, `insert into items values (${id}, 'by root')`).catch(() => {});
      await sleep(300);
    }
  })();
  try {
    await sleep(1_000);
    await testbed.switchPrimary();
    await testbed.waitForStatus("the errant transactions", ({ problems }) =>
      problems.some(({ code }) => code === "errant-transactions"),
    );
  } finally {
    stop.abort();
    await writing;
  }
  return {
    mayLose: true,
    verify: () => expectLoss(testbed, primary, /at least \d+ transactions? .* privileged client/),
  };
}

async function killWithoutCoordinator(testbed: Testbed): Promise<Fault> {
  const { cluster, writer } = testbed;
  const { primary } = await testbed.roles();
  await cluster.coordinator.kill();
  await sleep(COORDINATOR_AWAY_MS);
  await testbed.cluster.host(primary).kill();
  const killedWallMs = Date.now();
  await cluster.coordinator.start();
  await waitForSuccessor(testbed, primary);
  const verify = async (): Promise<void> => {
    const { fromWallMs = 0 } = (await lastIncident(testbed, primary)) ?? {};
    const later = historyOf(writer).filter(({ wallMs }) => wallMs > fromWallMs && wallMs < killedWallMs);
    // The client writes five times a second, and the coordinator knows the time only to one poll.
    const { pollMs } = TIMINGS[testbed.shape.isPair ? "economy" : "default"];
    if (later.length > (pollMs + 2_000) / 200)
      throw new Finding(`the old primary acknowledged ${later.length} writes during the incident`);
  };
  return { verify };
}

export const CASES: Case[] = [
  {
    // Spec: LOSS-3
    name: "report/commits-off",
    engines: ["postgres"],
    needs: { durability: "async" },
    setup: {},
    inject: async (testbed) => {
      const primary = await killWithCommits(testbed, "off");
      const verify = () => expectLoss(testbed, primary, /because synchronous_commit was not on/);
      return { cause: /writes-lost: .*synchronous_commit/, mayLose: true, verify };
    },
  },
  {
    name: "report/commits-local",
    engines: ["postgres"],
    needs: { durability: "async" },
    setup: {},
    inject: async (testbed) => {
      const primary = await killWithCommits(testbed, "local");
      return {
        verify: () => expectLoss(testbed, primary, /^Nothing was lost: .* lowered synchronous_commit for itself/),
      };
    },
  },
  { name: "report/root-writes-through-switch", engines: ["mariadb"], setup: {}, inject: writeAsRootThroughSwitch },
  {
    name: "report/coordinator-away",
    engines: ["postgres", "mariadb", "mysql"],
    setup: {},
    inject: killWithoutCoordinator,
  },
];
