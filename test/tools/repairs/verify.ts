/** Checks a repaired dataservice by its servers' data and settings, and by what its client was told. */
import { createHash } from "node:crypto";
import { statSync } from "node:fs";
import { join } from "node:path";
import { formatOutage } from "#shared/protocol/incident-text.ts";
import { wrongClaims } from "../chaos/check-incidents.ts";
import { DATASERVICE } from "../../support/harness/cluster.ts";
import { findMarker } from "../../support/harness/marker.ts";
import { type Fault, Finding } from "./case.ts";
import { findLostMarks } from "./own-configuration.ts";
import type { Testbed } from "./testbed.ts";
import { historyOf } from "./writer.ts";

const CATCH_UP_TIMEOUT_MS = 30_000;

/** Unlogged and MEMORY tables differ between members by design. */
const TABLES = {
  postgres: `select relname as name from pg_class
    where relkind = 'r' and relpersistence = 'p' and relnamespace = 'public'::regnamespace order by 1`,
  binlog: `select table_name as name from information_schema.tables
    where table_schema = 'app' and engine <> 'MEMORY' order by 1`,
};

/** A clone replaces this file by a new one. A rewind or a restart does not. */
export function readDataIdentities({ cluster, engine, members }: Testbed): Map<string, string> {
  const file = engine === "postgres" ? "PG_VERSION" : "ibdata1";
  const read = (member: string): string => {
    const { ino, birthtimeMs } = statSync(join(cluster.member(member).dataDirectory, file));
    return `${ino} ${birthtimeMs}`;
  };
  return new Map(members.map((member) => [member, read(member)]));
}

/** Call it when the writer has stopped. Throws a `Finding`. */
export async function verify(testbed: Testbed, fault: Fault): Promise<void> {
  const { primary, replicas } = await testbed.roles();
  for (const replica of replicas) {
    await verifyEqualData(testbed, primary, replica);
    await verifyReadOnly(testbed, replica);
  }
  for (const member of testbed.members.filter((each) => each !== fault.withoutOwnSettings)) {
    const query = (sql: string) => testbed.sql(member, sql);
    const lost = await findLostMarks(testbed.engine, testbed.cluster.member(member), query);
    if (lost.length > 0) throw new Finding(`${member} has lost its own configuration: ${lost.join("; ")}`);
  }
  const { mode } = (await testbed.cluster.status()).durability;
  if (mode !== testbed.shape.durability) throw new Finding(`the remedies have left the durability at ${mode}`);
  await verifyWrites(testbed, primary, fault);
  const [leak] = await findMarker(testbed.cluster);
  if (leak !== undefined) throw new Finding(`a row's value has left its host: ${leak}`);
  await fault.verify?.();
}

async function verifyEqualData(testbed: Testbed, primary: string, replica: string): Promise<void> {
  let digests: string[] = [];
  const areEqual = async (): Promise<boolean> => {
    digests = await Promise.all([primary, replica].map((member) => digestTables(testbed, member).catch(String)));
    return digests[0] === digests[1] && digests[0]?.includes("ledger ") === true;
  };
  await testbed.waitFor("equal data", areEqual, { timeoutMs: CATCH_UP_TIMEOUT_MS }).catch(() => {
    throw new Finding(`the data of ${primary} and ${replica} differ: ${digests.join(" | ")}`);
  });
}

async function digestTables(testbed: Testbed, member: string): Promise<string> {
  const session = await testbed.connect(member);
  try {
    const digests: string[] = [];
    for (const { name } of await session.query(TABLES[testbed.engine === "postgres" ? "postgres" : "binlog"])) {
      const rows = (await session.query(`select * from ${String(name)}`)).map((row) => JSON.stringify(row));
      const hash = createHash("sha256").update(rows.toSorted().join("\n")).digest("hex");
      digests.push(`${String(name)} ${rows.length} rows ${hash.slice(0, 8)}`);
    }
    return digests.join(", ");
  } finally {
    session.close();
  }
}

async function verifyReadOnly(testbed: Testbed, replica: string): Promise<void> {
  const flag = testbed.engine === "postgres" ? "pg_is_in_recovery()" : "@@read_only";
  const [row] = await testbed.sql(replica, `select ${flag} as flag`);
  if (![true, 1, "ON"].includes(row?.["flag"] as boolean)) throw new Finding(`the replica ${replica} accepts writes`);
}

async function verifyWrites(testbed: Testbed, primary: string, { mayLose = false }: Fault): Promise<void> {
  const { writer, cluster, shape } = testbed;
  const present = new Set((await testbed.sql(primary, "select n from ledger")).map(({ n }) => Number(n)));
  const [lost, undone] = [writer.acknowledged, [...writer.inDoubt]].map(
    (all) => all.filter((n) => !present.has(n)).length,
  );
  const report = (await cluster.status()).problems?.find(({ code }) => code === "writes-lost");
  if (lost && !report) throw new Finding(`${lost} acknowledged writes are lost, and ls does not say so`);
  if (lost && shape.durability === "sync" && !mayLose)
    throw new Finding(`${lost} acknowledged writes are lost in spite of synchronous durability`);
  // A conflict is reported although the members' rows differ only in other tables.
  const isConflict = report?.detail.includes("may be the right copy") === true;
  if (report && !lost && !undone && !mayLose && !isConflict)
    throw new Finding(`no write is lost, but ls says: ${report.detail}`);
  await verifyIncidents(testbed, present);
}

/** Compares the incidents of this case with what its client has seen. */
async function verifyIncidents({ writer, cluster, members, log }: Testbed, present: Set<number>): Promise<void> {
  const { incidents: all, unobserved } = await cluster.client.incidents(DATASERVICE);
  const history = historyOf(writer);
  const [fromMs = 0, toMs = 0] = [history[0]?.wallMs, history.at(-1)?.wallMs];
  const incidents = all.filter(({ fromWallMs, toWallMs }) => (toWallMs ?? Infinity) > fromMs && fromWallMs < toMs);
  for (const each of incidents.toReversed())
    log(`incident ${each.id}, ${formatOutage(each)}: ${each.cause.text}. ${each.loss.text}`);
  const atMs = performance.now();
  const [wrong] = wrongClaims(
    [...history, { kind: "incidents", atMs, incidents, unobserved }, { kind: "end", atMs, online: members }],
    history.filter(({ id }) => !present.has(id)),
  );
  if (wrong !== undefined) throw new Finding(`a report is wrong: ${wrong}`);
}
