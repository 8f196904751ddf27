/** With `sync_site remote`, only the primary is cut off from the other site. Spec: FENCE-9 */
import { spawnSync } from "node:child_process";
import { expect, onTestFinished } from "vitest";
import { WritingClients } from "../../support/harness/clients.ts";
import { DATASERVICE, HOLD_TIMEOUT_MS } from "../../support/harness/cluster.ts";
import { withSession } from "../../support/harness/session.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { test } from "../../support/servers/fixtures.ts";

const POLL_LIMITS = { deadlineMs: 90_000, everyMs: 200 };
const TABLE = `inet test_cut_${process.pid}`;

const nft = (input: string) => spawnSync("nft", ["-f", "-"], { input, encoding: "utf8" });
const hasNft = nft("list tables").status === 0;

test(
  "a primary cut off from the remote site is replaced by a replica of its own site, and no acknowledged write is lost",
  { skip: !hasNft },
  async ({ ownStage }) => {
    const cluster = await ownStage.cluster({ create: { durability: "sync", sync: { k: 1, onLoss: "block" } } });
    await cluster.untilOnline();
    for (const line of ["site set east db1 db2", "site set west db3", "set sync_site remote"])
      expect(await cluster.rex(line.split(" "))).toMatchObject({ status: 0 });
    await until("a remote sync set", POLL_LIMITS, async () => {
      const { durability } = await cluster.status();
      return durability.settled && durability.members.join() === "db3";
    });
    const { connectorPort } = cluster;
    const clients = new WritingClients({ connectorPort, everyMs: 200, holdTimeoutMs: HOLD_TIMEOUT_MS });
    onTestFinished(() => clients.abandon());
    await clients.start();
    const moreWrites = (goal = clients.ackCount + 10) =>
      until("writes", POLL_LIMITS, () => clients.ackCount >= goal || notYet(`${clients.ackCount}`));
    await moreWrites();

    // All hosts have one address. So db3's connections to db1 are dropped by their ports, and new ones of everybody.
    const port = cluster.servers[0]?.port ?? 0;
    const { rows } = await withSession({ port, ...POLL_LIMITS }, (client) =>
      client.query<{ from: number }>(
        `SELECT client_port AS "from" FROM pg_stat_activity WHERE application_name LIKE '%db3%' AND client_port > 0`,
      ),
    );
    const ports = `{ ${rows.map(({ from }) => from).join()} }`;
    onTestFinished(() => void nft(`delete table ${TABLE}`));
    const cut = nft(`table ${TABLE} {
    chain input {
      type filter hook input priority 0
      iif lo tcp dport ${port} tcp flags syn drop
      iif lo tcp dport ${port} tcp sport ${ports} drop
      iif lo tcp sport ${port} tcp dport ${ports} drop
    }
  }`);
    expect(cut).toMatchObject({ status: 0, stderr: "" });

    expect(await cluster.untilPrimary({ afterEpoch: 1 })).toMatchObject({ primary: "db2", epoch: 2 });
    await moreWrites();
    await clients.stop();
    const { events } = await cluster.client.events(DATASERVICE, 0);
    expect(events.find(({ kind }) => kind === "failover-started")?.data).toMatchObject({ cause: "cut-off" });
    const present = await clients.present();
    expect([...clients.perWrite.acks, ...clients.kept.acks].filter(({ n }) => !present.has(n))).toEqual([]);
  },
);
