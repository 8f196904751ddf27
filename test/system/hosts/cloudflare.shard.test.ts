/**
 * docs/install/pair.md and docs/install/cloudflare.md, from a fresh checkout to the removal: two members, `wrangler dev`,
 * a bucket, and nothing else.
 */
import { afterAll, beforeAll, beforeEach, describe, expect, test } from "vitest";
import { MAX_EXTRA_MS } from "#shared/core/member/long-promises.ts";
import { DEFAULT_SETTINGS } from "#shared/domain/settings.ts";
import { computeTimingChange } from "#shared/domain/timing.ts";
import { whyNoHosts } from "../../support/harness/hosts/hosts.ts";
import { startReceiver } from "../../support/harness/hosts/production.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { CLOUDFLARE_PAGE as page, PairOnCloudflare } from "./cloudflare-pair.ts";

const POLL_LIMITS = { deadlineMs: 120_000, everyMs: 300 };
const INSERT = `PGPASSWORD=secret psql -h 127.0.0.1 -p 6432 -U app app -c 'CREATE TABLE IF NOT EXISTS u (); INSERT INTO u DEFAULT VALUES'`;
const ECONOMY = { ...DEFAULT_SETTINGS, ...computeTimingChange("economy", DEFAULT_SETTINGS) };
/** A server that other hosts can reach already, with data and a client. Only its archive needs the restart. */
const IN_USE = `apt-get install postgresql; cd /
echo "listen_addresses = '*'" > /etc/postgresql/17/main/conf.d/network.conf; systemctl restart postgresql@17-main
runuser -u postgres -- psql -c 'CREATE TABLE earlier AS SELECT 42 AS n'
systemd-run --uid=postgres psql -c 'SELECT pg_sleep(3600)'`;

describe("two members, with the coordinator on wrangler dev", { timeout: 900_000 }, () => {
  let two: PairOnCloudflare;
  let stopReceiver: (() => void) | undefined;

  beforeEach(({ onTestFailed }) =>
    onTestFailed(async () => void process.stdout.write(`${await two.evidence()}\n${await two.journals()}`)),
  );

  beforeAll(async () => {
    const why = whyNoHosts();
    if (why !== null) throw new Error(`no test hosts: ${why}`);
    two = new PairOnCloudflare([]);
    stopReceiver = startReceiver(two);
    await Promise.all([two.desk.checkOut(), two.powerOn()]);
    await two.startS3();
    await two.at.db1.type(IN_USE);
  }, 1_200_000);

  afterAll(async () => {
    stopReceiver?.();
    await two?.desk.remove();
    await two?.remove();
  });

  test("are ready for production after the manual's 16 commands, and only one server restart is needed", async () => {
    await two.typePage("1.");
    expect(await two.typePage("2.", { only: "desk" })).toContain("--production --timing economy");
    const tasks = (await two.typePage("3.")).split("Left to you:\n")[1];
    expect(tasks).toMatch(/^ +The server needs one restart.*\n +systemctl restart postgresql@17-main.service\n(\n|$)/);
    expect(await two.typePage("4.")).not.toContain("Left to you");
    expect(await two.typePage("5.")).not.toContain("Left to you");
    await two.typePage("7.");
    expect(await two.at.db2.type("cd /; runuser -u postgres -- psql -Atc 'TABLE earlier'")).toBe("42\n");
    expect(two.commandCount).toBe(16);
    expect(await two.typePage("Check it", { page })).toMatch(/From this host the coordinator (fits|does NOT fit)/);
    expect((await two.settled()).primary.name).toBe("db1");
    expect(await two.typePage("Connect")).toContain(two.at.db1.address);
    await two.startWriting();
  });

  test("fail over when the server is killed, and the former primary rejoins", async () => {
    await two.failOver();
    expect((await two.settled()).primary.name).toBe("db1");
    expect(await two.moves()).toEqual(["failover succeeded", "switch succeeded"]);
    // The next tests look at the time in which only one member is in service.
    await two.rex("set auto_rebuild false");
  });

  test("fail over when the primary's host is lost", async () => {
    // The line that the page has added to pg_hba.conf may still be in the page cache.
    await two.at.db1.type("sync -f /etc");
    await two.losesNothing("two members, power off", async () => {
      await two.at.db1.powerOff();
      await two.untilPrimary("db2");
    });
    await two.at.db1.powerOn();
    await until("db1 reports", POLL_LIMITS, async () => {
      const members = await two.rex("members");
      return members.includes("db1(ONLINE") || notYet(members);
    });
    await two.losesNothing("two members, recover and switch", () => two.restore());
    expect((await two.settled()).primary.name).toBe("db1");
  });

  test("with `durability sync 1 block`, commits on the new primary wait after a failover until the former primary is back as a replica", async () => {
    await two.rex("set durability sync 1 block");
    await two.losesNothing("two members, kill -9 with block", async () => {
      await two.at.db1.type("kill -9 $(head -1 /var/lib/postgresql/17/main/postmaster.pid)");
      await two.untilPrimary("db2");
      const waiting = `SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND usename = 'app'`;
      await two.shows(two.at.db2, `cd /; runuser -u postgres -- psql -Atc "${waiting}"`, /^1$/m);
      await two.restore();
    });
    expect((await two.settled()).primary.name).toBe("db1");
    await two.rex("set durability sync 1 degrade");
  });

  test("keep accepting writes while the coordinator is down, until the replica is cut off from the primary as well", async () => {
    const before = await two.moves();
    const { db1, db2 } = two.at;
    expect(await two.typePage("Upgrade", { page })).toContain("Its secrets are unchanged");
    const pid = await db1.type("pgrep -ox postgres");
    await two.losesNothing("two members, coordinator away for two leases", async () => {
      await two.desk.stopServing();
      await db2.type(`while ((SECONDS <= ${(2 * ECONOMY.ttlMs) / 1_000})); do ${INSERT}; sleep 0.5; done`);
    });
    expect(await db1.type("pgrep -ox postgres")).toBe(pid);

    const repair = two.hosts.network.drop([db2], [db1]);
    await two.shows(db1, `! kill -0 ${pid}`, /No such process/, MAX_EXTRA_MS + POLL_LIMITS.deadlineMs);
    repair();
    await two.startCoordinator();
    await two.losesNothing("two members, coordinator back", () => two.untilPrimary("db1"));
    await two.settled();
    expect(await two.moves()).toEqual(before);
  });

  test("are plain database servers again after Interrex is removed", async () => {
    await two.typePage("Remove it", { page });
    await two.desk.stopServing();
    expect(await two.at.db1.type(INSERT.replace("6432", "5432"))).toContain("INSERT 0 1");
  });
});
