/** What must hold between the steps of docs/operate/upgrade-mysql.md, on MariaDB and MySQL. */
import { expect } from "vitest";
import type { WritingClients } from "../../support/harness/clients.ts";
import type { RealCluster } from "../../support/harness/cluster.ts";
import { withClient } from "../../support/harness/database.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { expectWritesKept, POLL_LIMITS } from "./serving.ts";

/** Writes continue, and a member that has missed some during its upgrade gets them all. */
export async function expectRowsOn(cluster: RealCluster, clients: WritingClients, name: string): Promise<void> {
  await expectWritesKept(clients);
  const acks = [...clients.perWrite.acks, ...clients.kept.acks];
  await until(`${acks.length} rows on ${name}`, POLL_LIMITS, async () => {
    const where = { port: cluster.member(name).port, deadlineMs: POLL_LIMITS.deadlineMs };
    const { rows } = await withClient(cluster.database, where, (client) => client.query("SELECT n FROM writes"));
    const present = new Set(rows.map((row) => Number(row["n"])));
    return acks.every(({ n }) => present.has(n)) || notYet(`it has ${rows.length}`);
  });
}

export function untilVersions(cluster: RealCluster, ...wanted: string[]): Promise<unknown> {
  return until(`versions ${wanted.join()}`, POLL_LIMITS, async () => {
    const { datasources } = await cluster.status();
    const found = datasources.map(({ dataserver }) => /^\d+\.\d+/.exec(dataserver.version)?.[0]);
    return found.join() === wanted.join() ? found : notYet(found.join());
  });
}

/** `validate` and `ls` warn with this sentence. If it is null, `validate` passes and `ls` lists no problem at all. */
export async function expectOlderReplica(cluster: RealCluster, sentence: string | null): Promise<void> {
  // `validate` comes first, because it waits until the servers' configurations have been read again.
  const [validated, listed] = [await cluster.rex(["validate"]), await cluster.rex(["ls"])];
  if (validated.status !== (sentence === null ? 0 : 1))
    throw new Error(`validate ended with ${validated.status}:\n${validated.stdout}${validated.stderr}`);
  const [findings, problems] = [validated.stdout, listed.stderr].map((text) => text.replaceAll(/\s+/g, " "));
  if (sentence === null) return expect(problems).not.toContain("PROBLEMS");
  for (const part of [sentence, "avoid schema changes"])
    expect([findings, problems]).toEqual([expect.stringContaining(part), expect.stringContaining(part)]);
}
