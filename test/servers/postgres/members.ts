/** Helpers for tests on PostgreSQL servers from `createEngines`. */
import { appendFileSync, chownSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { Client, type ClientConfig } from "pg";
import { pino } from "pino";
import type { Observation, Engine } from "../../../agent/engine/engine.ts";
import { getErrorCode } from "../../../agent/engine/postgres/connection/connection.ts";
import type { PostgresOptions } from "../../../agent/engine/postgres/options.ts";
import type { Account, RealMember } from "../../support/harness/postgres.ts";
import { PROBE_TIMEOUT_MS } from "../../support/harness/server.ts";
import { notYet, until } from "../../support/harness/until.ts";
import type { TestEngines } from "../../support/harness/test-servers.ts";
import { STRANGER } from "../../unit/agent/certificates.ts";
import { postgresEngine } from "../../../agent/engine/postgres/driver.ts";

export const STEP_MS = 30_000;
const POLL_EVERY_MS = 10;

export interface Node {
  member: RealMember;
  engine: Engine;
}

/** Gives each member an engine with these options, in place of its own. */
export async function setOptions(stage: TestEngines, options: Partial<PostgresOptions>): Promise<void> {
  for (const node of stage.nodes) {
    await node.engine.close();
    const { member } = node;
    node.engine = postgresEngine({
      ...member,
      listenHost: member.host,
      applicationName: member.name,
      binDirectory: stage.binDirectory,
      runAs: stage.account,
      user: "postgres",
      database: "postgres",
      replicationUser: "postgres",
      passwordFile: null,
      probeTimeoutMs: PROBE_TIMEOUT_MS,
      log: pino({ level: "silent" }),
      ...options,
    });
  }
}

/** Starts all of them; the first is promoted and the others stream from it. */
export async function replicate({ nodes: [primary, ...replicas] }: TestEngines): Promise<void> {
  for (const { engine } of [primary, ...replicas]) await mustSucceed(engine.start(STEP_MS));
  await mustSucceed(primary.engine.promote(2, STEP_MS));
  for (const { engine } of replicas) {
    await mustSucceed(engine.follow(primary.engine.endpoint, STEP_MS));
    await untilSeen(engine, "it streams", ({ receiver }) => receiver.streaming);
  }
}

export async function mustSucceed(outcome: Promise<{ ok: boolean }>): Promise<void> {
  const told = await outcome;
  if (!told.ok) throw new Error(JSON.stringify(told));
}

/** Looks until `isSo`; returns what was seen then. */
export function untilSeen(engine: Engine, what: string, isSo: (seen: Observation) => boolean): Promise<Observation> {
  return until(what, { deadlineMs: STEP_MS, everyMs: POLL_EVERY_MS }, async () => {
    const seen = await engine.observe();
    return isSo(seen) ? seen : notYet(JSON.stringify(seen));
  });
}

export function configure({ dataDirectory }: RealMember, settings: string[]): void {
  appendFileSync(join(dataDirectory, "postgresql.conf"), `\n${settings.join("\n")}\n`);
}

/** Replaces the rules for logins; a running server reads them with its next reload. */
export function setLogins({ dataDirectory }: RealMember, rules: string[]): void {
  writeFileSync(join(dataDirectory, "pg_hba.conf"), `${rules.join("\n")}\n`);
}

/** Has the postmaster read its files again, as `pg_ctl reload` does. */
export function reload({ dataDirectory }: RealMember): void {
  process.kill(postmasterOf(dataDirectory), "SIGHUP");
}

export function postmasterOf(dataDirectory: string): number {
  const pid = Number(readFileSync(join(dataDirectory, "postmaster.pid"), "utf8").split("\n")[0]);
  if (!(pid > 1)) throw new Error(`${dataDirectory} has no postmaster`);
  return pid;
}

/** Lets the server speak TLS from its next reload with `ssl = on`. */
export function giveCertificate({ dataDirectory }: RealMember, account: Account): void {
  for (const [name, text] of Object.entries({ "server.key": STRANGER.key, "server.crt": STRANGER.cert })) {
    const path = join(dataDirectory, name);
    writeFileSync(path, text, { mode: 0o600 });
    if (account) chownSync(path, account.uid, account.gid);
  }
}

/** A client over the Unix socket, as the superuser. The caller ends it. */
export async function connect(
  { socketDirectory, port }: RealMember,
  more: ClientConfig & { replication?: string } = {},
): Promise<Client> {
  const client = new Client({ host: socketDirectory, port, user: "postgres", database: "postgres", ...more });
  // A server that ends its clients tells their own queries.
  client.on("error", () => {});
  await client.connect();
  return client;
}

export async function query(member: RealMember, sql: string): Promise<Record<string, unknown>[]> {
  const client = await connect(member);
  try {
    return (await client.query<Record<string, unknown>>(sql)).rows;
  } finally {
    await client.end();
  }
}

/** Takes client connections until the server has none left, not even for superusers. */
export function takeConnections(member: RealMember): Promise<Client[]> {
  return takeAll(() => connect(member));
}

/** The same with replication connections, which are counted apart. */
export function takeWalSenders(member: RealMember): Promise<Client[]> {
  return takeAll(() => connect(member, { replication: "true" }));
}

async function takeAll(take: () => Promise<Client>): Promise<Client[]> {
  const taken: Client[] = [];
  for (;;) {
    try {
      taken.push(await take());
    } catch (error) {
      if (getErrorCode(error) === "53300") return taken;
      throw error;
    }
  }
}

/** The name of the account that the servers run as. */
export function accountName(account: Account): string {
  const uid = account?.uid ?? process.getuid?.();
  const line = readFileSync("/etc/passwd", "utf8")
    .split("\n")
    .find((entry) => entry.split(":")[2] === String(uid));
  if (!line) throw new Error(`nobody has uid ${uid}`);
  return line.split(":")[0] ?? "";
}
