/** Two sites on real servers, by the console's commands in the manual. Spec: SITE-1, SITE-2, SITE-3, SITE-4, SITE-5 */
import { expect, onTestFinished, test } from "vitest";
import type { Status } from "#shared/protocol/api.ts";
import { WritingClients } from "../../support/harness/clients.ts";
import { DATASERVICE, type RealCluster, HOLD_TIMEOUT_MS } from "../../support/harness/cluster.ts";
import { POSTGRES, withClient } from "../../support/harness/database.ts";
import { readSectionBlocks } from "../../support/harness/hosts/page.ts";
import { MARIADB } from "../../support/harness/mariadb.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { stageForTest } from "../../support/servers/fixtures.ts";

const POLL_LIMITS = { deadlineMs: 90_000, everyMs: 200 };

async function type(cluster: RealCluster, line: string): Promise<string> {
  const ended = await cluster.rex(line.split(" ").slice(1));
  expect({ line, ...ended }).toMatchObject({ status: 0, stderr: expect.any(String) });
  return ended.stdout;
}

const linesOf = (page: string, heading: string) => readSectionBlocks(`operate/${page}.md`, heading)[0]?.commands ?? [];

function untilSo(cluster: RealCluster, what: string, isSo: (status: Status) => boolean): Promise<Status> {
  return until(what, POLL_LIMITS, async () => {
    const status = await cluster.status();
    return isSo(status) ? status : notYet(JSON.stringify([status.durability, status.problems]));
  });
}

const acknowledgedBy = (cluster: RealCluster, names: string) =>
  untilSo(
    cluster,
    `a sync set of ${names}`,
    ({ durability, operation }) => !operation && durability.settled && durability.members.join() === names,
  );

test.for([POSTGRES, MARIADB])(
  "$title: no acknowledged write is lost when the primary's site goes down, the operator fails over, and the site returns",
  { timeout: 600_000 },
  async (database) => {
    const stage = await stageForTest(database);
    const server = { rebuild: "clone" };
    const cluster = await stage.cluster({ server });
    await cluster.untilOnline();
    for (const line of linesOf("sites", "Name").slice(0, 2)) await type(cluster, line);
    const { token } = await cluster.client.addMember(DATASERVICE, { name: "db4", site: "west" });
    await cluster.addMember("db4", token, await stage.pristine(), { more: server });
    await cluster.untilOnline();
    for (const line of linesOf("sites", "Where commits")) await type(cluster, line);
    await acknowledgedBy(cluster, "db3,db4");
    expect(await type(cluster, "rex ls")).toMatch(
      /SITES:\n.*\n\|east\(ACTIVE, members=db1 db2, online=2\/2\) +\|\n\|west\(PASSIVE, members=db3 db4, routers=app1,/,
    );

    const clients = new WritingClients({
      connectorPort: cluster.connectorPort,
      everyMs: 200,
      holdTimeoutMs: HOLD_TIMEOUT_MS,
      database,
    });
    onTestFinished(() => clients.abandon());
    await clients.start();
    const moreWrites = (goal = clients.ackCount + 20) =>
      until("writes", POLL_LIMITS, () => clients.ackCount >= goal || notYet(`${clients.ackCount}`));
    await moreWrites();
    const readFrom = new Set<string | undefined>();
    for (let count = 0; count < 6; count += 1) {
      const sql = `SELECT ${database === POSTGRES ? "inet_server_port()" : "@@port"} AS port`;
      const { rows } = await withClient(database, { port: cluster.readOnlyPort, ...POLL_LIMITS }, (client) =>
        client.query(sql),
      );
      readFrom.add(cluster.servers.find(({ port }) => port === Number(rows[0]?.["port"]))?.member);
    }
    expect(["db3", "db4"]).toEqual(expect.arrayContaining([...readFrom]));

    // db2 misses the last writes, which then only the other site has. It must stay in the electorate meanwhile.
    const east = [cluster.host("db1"), cluster.host("db2")] as const;
    await cluster.client.changeSettings(DATASERVICE, { silentMs: 120_000 });
    await east[1].crash();
    await moreWrites();
    await east[0].crash();
    await east[1].start();
    expect(await cluster.untilPrimary({ afterEpoch: 1 })).toMatchObject({ primary: "db2" });
    await moreWrites();
    const { events } = await cluster.client.events(DATASERVICE, 0);
    expect(events.filter(({ kind }) => kind === "catching-up").map(({ data }) => data["member"])).toContain("db2");
    await acknowledgedBy(cluster, "db3,db4");

    await east[1].crash();
    await untilSo(cluster, "the lost site", ({ problems }) => problems?.[0]?.code === "no-candidate-in-site");
    const [failover = ""] = linesOf("disaster-recovery", "The active site is lost");
    expect(await type(cluster, failover)).toMatch(
      /ONLY A MEMBER THAT HAS EVERY ACKNOWLEDGED WRITE[^]*FAILOVER TO 'db[34]' WAS COMPLETED/,
    );
    await moreWrites();

    const backWallMs = Date.now();
    await Promise.all(east.map((host) => host.start()));
    await untilSo(cluster, "all agents", ({ datasources }) =>
      datasources.every(({ observedAfterWallMs }) => (observedAfterWallMs ?? 0) > backWallMs),
    );
    for (const line of linesOf("disaster-recovery", "The site is back")) await type(cluster, line);
    await cluster.untilOnline();
    await acknowledgedBy(cluster, "db3,db4");
    await moreWrites();
    await clients.stop();
    const present = await clients.present();
    expect([...clients.perWrite.acks, ...clients.kept.acks].filter(({ n }) => !present.has(n))).toEqual([]);
  },
);
