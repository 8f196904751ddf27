/** PostgreSQL keeps the engine's contract. */
import { Client } from "pg";
import {
  removeSharedMemory,
  listSharedMemory,
  type RealMember,
  type SharedMemory,
} from "../../support/harness/postgres.ts";
import { POSTGRES } from "../../support/harness/database.ts";
import { until } from "../../support/harness/until.ts";
import { describeContract } from "./contract.ts";
import type { LabSession } from "./lab.ts";

const leftovers: SharedMemory[] = [];

async function asSuperuser({ host, port }: RealMember): Promise<Client> {
  const client = new Client({ host, port, user: "postgres", database: "postgres" });
  // A server that is killed ends its clients: their own queries tell.
  client.on("error", () => {});
  await client.connect();
  return client;
}

async function run(member: RealMember, sql: string): Promise<void> {
  const client = await asSuperuser(member);
  await client.query(sql);
  await client.end();
}

async function delayOf(member: RealMember): Promise<number> {
  const client = await asSuperuser(member);
  const { rows } = await client.query("SELECT setting FROM pg_settings WHERE name = 'recovery_min_apply_delay'");
  await client.end();
  return Number(rows[0].setting) / 1_000;
}

async function setDelay(member: RealMember, seconds: number): Promise<void> {
  await run(member, `ALTER SYSTEM SET recovery_min_apply_delay = '${seconds}s'`);
  await run(member, "SELECT pg_reload_conf()");
  await until("the delay", async () => (await delayOf(member)) === seconds);
}

async function connect(member: RealMember): Promise<LabSession> {
  const client = await asSuperuser(member);
  leftovers.push(listSharedMemory(member.dataDirectory));
  return {
    write: async (id) => void (await client.query(`INSERT INTO kept VALUES (${id})`)),
    begin: async () => void (await client.query("BEGIN")),
    commit: async () => void (await client.query("COMMIT")),
    alter: async () => void (await client.query("ALTER TABLE kept ALTER COLUMN id SET DEFAULT 0")),
    rows: async () => (await client.query<{ id: number }>("SELECT id FROM kept")).rows.map(({ id }) => id),
    close: () => void client.end().catch(() => {}),
  };
}

describeContract("PostgreSQL", {
  database: POSTGRES,
  connect,
  createTable: (member) => run(member, "CREATE TABLE kept (id int PRIMARY KEY)"),
  holdReplay: (member) => run(member, "SELECT pg_wal_replay_pause()"),
  setDelay,
  delayOf,
  writeAsAdministrator: null,
  copiesByItself: false,
  cleanUp: async (members) => {
    leftovers.push(...members.map(({ dataDirectory }) => listSharedMemory(dataDirectory)));
    for (const memory of leftovers) await removeSharedMemory(memory);
  },
});
