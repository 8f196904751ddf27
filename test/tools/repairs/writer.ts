/** The application of a testbed, which writes into the table `ledger` through the connector. */
import { UNKNOWN_SERVER } from "../chaos/check-incidents.ts";
import type { Write } from "../chaos/history.ts";
import type { RealCluster } from "../../support/harness/cluster.ts";
import { Writer } from "../../support/harness/writer.ts";

const PAUSE_MS = 200;
const WRITE_TIMEOUT_MS = 10_000;

export const CREATE_LEDGER = "create table ledger(n bigint primary key)";

/** An application that knows the addresses of all connectors uses one whose host is up. */
export function findConnectorPort({ hosts, connectorPort }: RealCluster): number {
  const host = [...hosts.values()].find(
    ({ plan, isAgentRunning, isFrozen }) => plan.connector && isAgentRunning && !isFrozen,
  );
  return host?.plan.connector?.port ?? connectorPort;
}

export function ledgerWriter(cluster: RealCluster): Writer {
  return new Writer({
    open: () => cluster.database.open(findConnectorPort(cluster)),
    insert: (client, n) => client.query(`insert into ledger(n) values (${n})`),
    pauseMs: PAUSE_MS,
    retryPauseMs: PAUSE_MS,
    timeoutMs: WRITE_TIMEOUT_MS,
  });
}

/** The acknowledged writes, in the form that the checks of the chaos tool read. */
export function historyOf({ acks }: Writer): Write[] {
  return acks.map(({ n, sentAtMs, ackedAtMs, wallMs }) => {
    const times = { sentMs: sentAtMs, atMs: ackedAtMs, wallMs };
    return { kind: "write", via: "connector", id: n, ...times, server: UNKNOWN_SERVER, life: "" };
  });
}
