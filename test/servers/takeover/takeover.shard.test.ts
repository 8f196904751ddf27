/**
 * A takeover loses nothing that was there: durability, slots, delays, and members that must not be promoted. Each is carried over, or
 * named with what to type. The operator of this test types only what was printed. `INTERREX_TAKEOVERS=1,2,3` chooses other seeds.
 */
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, onTestFinished, test } from "vitest";
import type { EngineName } from "#shared/domain/position.ts";
import type { Status } from "#shared/protocol/api.ts";
import type { Hosts } from "#shared/protocol/hosts.ts";
import { withTimeout } from "../../../agent/os/deadline.ts";
import { pause } from "../../../agent/os/wait.ts";
import type { SetupOptions } from "../../../agent/tools/setup/server.ts";
import { RealCoordinator } from "../../support/harness/coordinator.ts";
import { clearDirectory, makeTempdir } from "../../support/harness/tempdir.ts";
import { notYet, until } from "../../support/harness/until.ts";
import type { AgentByHand } from "../setup/agent-by-hand.ts";
import { type Case, drawCase } from "./cases.ts";
import { Operator, untilRows, WAIT } from "./operator.ts";
import { DELAY_S, FOREIGN_SLOT, makeServers, type Server } from "./servers.ts";

const COMMIT_TIMEOUT_MS = 60_000;
const WRITE_EVERY_MS = 200;

/** Together they have each kind of case. */
const SEEDS: Record<EngineName, number[]> = { postgres: [6, 11, 14], mariadb: [3, 14], mysql: [9, 10] };

/** An application. Returns what stops it, and rejects if one of its commits has failed or hung. */
function keepWriting(commit: () => Promise<unknown>): () => Promise<void> {
  const application = { isStopped: false };
  const failure = (async () => {
    while (!application.isStopped) await commit().then(() => pause(WRITE_EVERY_MS));
  })().catch((error: unknown) => error);
  return async () => {
    application.isStopped = true;
    expect(await failure).toBeUndefined();
  };
}

async function takeOver(engine: EngineName, seed: number): Promise<void> {
  const drawn = drawCase(engine, seed);
  const directory = makeTempdir();
  const coordinator = await RealCoordinator.start(join(directory, "coordinator"));
  let agents = new Map<Server, AgentByHand>();
  onTestFinished(async () => {
    for (const agent of agents.values()) await agent.end();
    await coordinator.end();
    expect(await clearDirectory(directory, { files: [], segments: [] })).toEqual([]);
  });
  const servers = await makeServers(directory, drawn);
  const [db1, db2, db3] = servers as [Server, Server, Server];
  const operator = new Operator(drawn, servers, coordinator);
  ({ agents } = operator);
  const ids: string[] = [];
  const commit = (server: Server) =>
    withTimeout(server.commit(ids.push(`${ids.length + 1}`)), COMMIT_TIMEOUT_MS, "a commit");
  const untilApplied = () =>
    Promise.all(servers.map((server) => untilRows(server, "SELECT id FROM shop.orders ORDER BY id", ids)));
  await commit(db1);

  const lines = join(directory, "lines");
  const how = drawn.isWatched ? "--watch" : "--primary db1";
  writeFileSync(lines, await operator.type(`create shop ${how} --members db1,db2,db3 --join`));
  const setUpAll = async (optionsFor: (server: Server) => SetupOptions) => {
    await operator.setUp(db1, optionsFor(db1));
    // The replicas need the account that setup has created.
    await commit(db1);
    await untilApplied();
    for (const server of [db2, db3]) await operator.setUp(server, optionsFor(server));
  };
  await setUpAll(({ name, dataDirectory }) => ({ join: lines, host: name, dataDirectory, address: "127.0.0.1" }));
  let stopWriting: () => Promise<void>;
  if (drawn.isWatched) {
    await operator.untilPrimary("db1");
    await setUpAll(() => ({ isTakenOver: true }));
    const lacking = ({ watch }: Status) => watch?.lacks.filter(({ code }) => code !== "manager-unseen") ?? [];
    await operator.until("hosts that are ready", (now) =>
      lacking(now).every(({ code }) => code === "adoption-blocked"),
    );
    if (drawn.hasDomains) await secondDomain(operator, servers);
    stopWriting = keepWriting(() => commit(db1));
    const { status, stderr } = await operator.rex("adopt --force --yes");
    if (status !== 0) {
      await operator.obey(stderr);
      await operator.until("no obstacle", (now) => lacking(now).length === 0);
      await operator.type("adopt --force --yes");
    }
  } else {
    stopWriting = keepWriting(() => commit(db1));
    const { founding } = await operator.until("a verdict", (now) => !now.founding || now.founding.obstacle !== null);
    if (founding) await operator.obey(founding.detail);
  }

  // The default waits for one replica, so only a server that waits for more leaves a choice.
  const isAsked = drawn.waiting.includes("db1") && drawn.k > 1;
  const k = isAsked && drawn.keepsDurability ? drawn.k : 1;
  await operator.untilPrimary("db1");
  await operator.until(
    "the durability",
    ({ durability }) => durability.mode === "sync" && durability.settled && durability.members.length > 0,
  );
  await stopWriting();
  expect(await commit(db1)).toBe(k);
  expect(operator.typedK).toBe(isAsked ? Number(drawn.keepsDurability) * k : null);
  if (drawn.engine === "postgres") await checkSlots(operator, servers, drawn);
  else await operator.until("no restart", ({ problems }) => problems.every(({ code }) => code !== "restart-pending"));
  const { members } = JSON.parse(await operator.type("--json member ls")) as Hosts;
  expect(members.filter(({ neverPrimary }) => neverPrimary).map(({ name }) => name)).toEqual(
    drawn.isBarred ? ["db3"] : [],
  );
  if (drawn.hasDomains) await ownDomain(operator, db2);
  else await operator.type("switch to db2");
  await operator.untilPrimary("db2");
  expect(await commit(db2)).toBe(k);
  await untilApplied();
  expect(await db3.delayS()).toBe(drawn.isDelayed ? DELAY_S : 0);
}

/** The manager's slots for members are dropped or named. Another's slot stays. */
async function checkSlots(operator: Operator, servers: Server[], { manager }: Case): Promise<void> {
  for (const server of servers) {
    const named = [...(operator.printed.get(server.name) ?? "").matchAll(/SELECT pg_drop_replication_slot\(.*/g)];
    for (const [statement] of named) await server.sql(statement);
    const sql = "SELECT slot_name FROM pg_replication_slots WHERE slot_name NOT LIKE 'interrex%'";
    await untilRows(server, sql, server.name === "db1" ? [FOREIGN_SLOT] : []);
  }
  // Only Patroni would have carried it to the next primary.
  const isNamed = new RegExp(`does not carry .*${FOREIGN_SLOT}`).test(operator.printed.get("db1") ?? "");
  expect(isNamed).toBe(manager === "patroni");
}

async function secondDomain(operator: Operator, servers: Server[]): Promise<void> {
  const [primary] = servers as [Server];
  await primary.sql("SET SESSION gtid_domain_id = 7", "CREATE TABLE shop.elsewhere (id INT PRIMARY KEY)");
  for (const server of servers) await untilRows(server, "SHOW TABLES IN shop LIKE 'elsewhere'", ["elsewhere"]);
  await operator.until("the domain", ({ problems }) => problems.some(({ code }) => code === "several-domains"));
  const refusal = { status: 1, stderr: expect.stringContaining("GTID domains 0 and 7") };
  expect(await operator.rex("adopt --force --yes")).toMatchObject(refusal);
  for (const { sql } of servers) {
    const [newest] = await sql("FLUSH BINARY LOGS", "SHOW MASTER STATUS");
    // As the remedy says: the server purges a file only after a checkpoint.
    await until("the end of the domain", WAIT, () =>
      sql(`PURGE BINARY LOGS TO '${newest}'`, "FLUSH BINARY LOGS DELETE_DOMAIN_ID = (7)").then(
        () => true,
        (error: unknown) => notYet(String(error)),
      ),
    );
  }
  await operator.until("one domain", ({ problems }) => problems.every(({ code }) => code !== "several-domains"));
}

/** A switch to it is refused. A failover is not, and must leave the next one possible. */
async function ownDomain(operator: Operator, server: Server): Promise<void> {
  await server.sql("SET GLOBAL gtid_domain_id = 2");
  await operator.until("its domain", ({ problems }) => problems.some(({ code }) => code === "gtid-domain-id"));
  const refusal = { status: 1, stderr: expect.stringContaining("SET GLOBAL gtid_domain_id = 0") };
  expect(await operator.rex(`switch to ${server.name}`)).toMatchObject(refusal);
  for (const line of ["set policy manual", "datasource db1 fail --yes", `failover to ${server.name} --yes`])
    await operator.type(line);
  expect(await server.sql("SELECT @@gtid_binlog_pos")).toEqual([expect.stringMatching(/^0-\d+-\d+$/)]);
  await operator.type("recover --yes");
  await operator.type("set policy automatic");
}

const CHOSEN = process.env["INTERREX_TAKEOVERS"]?.split(",").map(Number);
const CASES = (Object.keys(SEEDS) as EngineName[]).flatMap((engine) =>
  (CHOSEN ?? SEEDS[engine]).map((seed) => [engine, seed] as const),
);

// Spec: FOUND-10, FOUND-14
describe.skipIf(process.getuid?.() !== 0)(
  "taking over existing servers preserves their data and settings (skipped without root)",
  () => {
    test.each(CASES)("%s, seed %i", takeOver, 400_000);
  },
);
