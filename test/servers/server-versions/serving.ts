/** A dataservice of MariaDB or MySQL to which applications write through the connector. */
import { expect } from "vitest";
import { WritingClients } from "../../support/harness/clients.ts";
import { HOLD_TIMEOUT_MS, type RealCluster } from "../../support/harness/cluster.ts";
import { notYet, until } from "../../support/harness/until.ts";

export const POLL_LIMITS = { deadlineMs: 60_000, everyMs: 100 };
/** On a busy machine a replica applies fewer than 100 transactions a second, and no switch goes to one that stays behind. */
const WRITE_EVERY_MS = 200;
const WRITES = 10;

export function clientsOf({ connectorPort, database }: RealCluster): WritingClients {
  return new WritingClients({ connectorPort, holdTimeoutMs: HOLD_TIMEOUT_MS, database, everyMs: WRITE_EVERY_MS });
}

/** Writes are acknowledged, and the primary has all that ever were. */
export async function expectWritesKept(clients: WritingClients): Promise<void> {
  const before = clients.ackCount;
  await until(
    "writes",
    POLL_LIMITS,
    () => clients.ackCount > before + WRITES || notYet(`${clients.ackCount - before} of ${WRITES}`),
  );
  const acks = [...clients.perWrite.acks, ...clients.kept.acks];
  const present = await clients.present();
  expect(acks.filter(({ n }) => !present.has(n))).toEqual([]);
}
