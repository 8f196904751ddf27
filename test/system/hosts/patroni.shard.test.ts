/** Types the page on migrating beside Debian's Patroni, under a writing client: the trial, the takeover, and the way back. */
import { afterAll, beforeAll, expect, test } from "vitest";
import { whyNoHosts } from "../../support/harness/hosts/hosts.ts";
import type { Machine } from "../../support/harness/hosts/machine.ts";
import { PATRONICTL, PatroniCompany, sql, UNIT } from "./patroni.ts";

const PAGE = "install/migrating.md";
let company: PatroniCompany;

/** All that watching might change. The files that a running server writes are only listed. */
const FILES = `cd /; head -1 /var/lib/postgresql/17/main/postmaster.pid; systemctl show -p MainPID ${UNIT}; nft list ruleset
ls -A /var/lib/postgresql /var/lib/postgresql/17/main; pgrep -fa '[g]uardian' || true
find /etc/postgresql /etc/patroni /etc/systemd/system -not -name interrex-agent.service | sort
find /etc/postgresql /etc/patroni /var/lib/postgresql/17/main/*.conf -type f | sort | xargs sha256sum`;
const ROLES = "SELECT md5(a::text), rolname FROM pg_authid a ORDER BY 2;";
const SLOTS = "SELECT slot_name FROM pg_replication_slots ORDER BY 1;";
const SETTINGS = "SELECT md5(string_agg(name || setting, ',' ORDER BY name)), pg_conf_load_time() FROM pg_settings;";

async function fingerprint(host: Machine): Promise<string> {
  return (await host.type(FILES)) + (await sql(host, ROLES + SLOTS + SETTINGS));
}

async function watch(): Promise<void> {
  const { mon1, db1, db2 } = company.at;
  const [before, session] = [await Promise.all([db1, db2].map(fingerprint)), await company.session()];
  expect(await company.follow(PAGE, "1.")).toContain("Patroni runs, and remains its manager");
  await untilSeen("db1");
  expect((await mon1.run("rex validate")).output).not.toMatch(/no other manager|did not answer/);
  // Neither the end of an agent nor that of the coordinator concerns a server.
  await mon1.type("systemctl stop interrex-coordinator");
  await db1.type("rex agent setup --apply; systemctl kill -s KILL interrex-agent");
  await mon1.type("systemctl start interrex-coordinator");
  await untilSeen("db1");
  expect(await Promise.all([db1, db2].map(fingerprint))).toEqual(before);
  expect(await company.session()).toBe(session);
  const inside = "nsenter -m -t $(systemctl show -p MainPID --value interrex-agent)";
  expect((await db1.run(`${inside} touch /var/lib/postgresql/17/main/x`)).output).toContain("Read-only file system");
}

/** Waits until `ls` names this primary, and the other member as its replica. */
async function untilSeen(primary: "db1" | "db2"): Promise<void> {
  const replica = primary === "db1" ? "db2" : "db1";
  const both = new RegExp(`^(?=[^]*${primary}\\(master:ONLINE)(?=[^]*${replica}\\(slave:ONLINE)`);
  await company.shows(company.at.mon1, "rex ls", both);
}

async function patroniFailsOver(): Promise<void> {
  const { mon1, db1, db2 } = company.at;
  const roles = await sql(db1, ROLES);
  // Patroni replicates asynchronously. The primary dies with a transaction that is not the application's, and is rewound.
  await company.withoutWrites(async () => {
    await sql(db1, "CREATE TABLE shared ()");
    await company.shows(db2, "cd /; runuser -u postgres -- psql -c 'TABLE shared'", /0 rows/);
    await db1.type("pkill -STOP -f '^postgres: .*walsender replicator'");
    await sql(db1, "CREATE TABLE alone ()");
    await db1.type("pkill -KILL -x postgres");
  });
  await company.patroniHas("db2", "db1");
  await untilSeen("db2");
  expect(await db1.type(`journalctl -u ${UNIT} -o cat`)).toContain("pg_rewind exit code=0");
  expect(await company.rex("events --kind watch")).toMatch(
    /watched-loss-over .*member=db1 .*successor=db2 .*wouldChoose=db2/,
  );
  await db1.type(`${PATRONICTL} reinit 17-main db1 --force --wait`);
  await company.patroniHas("db2", "db1");
  await untilSeen("db2");
  await db1.type(`${PATRONICTL} switchover --leader db2 --candidate db1 --force`);
  await company.patroniHas("db1", "db2");
  await untilSeen("db1");
  expect(await sql(db1, ROLES)).toBe(roles);
  expect(await company.lostRows()).toEqual([]);

  expect(await mon1.run("rex adopt --force --yes")).toMatchObject({
    status: 1,
    output: expect.stringContaining("Patroni"),
  });
  const refusal = { status: 1, output: expect.stringContaining("is not paused. Nothing was changed.") };
  expect(await db1.run("rex agent setup --take-over --apply")).toMatchObject(refusal);
}

/** Patroni reads its file again only when it is told to. */
async function refusedForTag(): Promise<void> {
  const { db2 } = company.at;
  const file = "/etc/patroni/17-main.yml";
  await db2.type(`${PATRONICTL} pause --wait; echo 'tags: {nofailover: true}' >> ${file}`);
  const refusal = { status: 1, output: expect.stringContaining("rex member set db2 never-primary on") };
  expect(await db2.run("rex agent setup --take-over --apply")).toMatchObject(refusal);
  await db2.type(`sed -i '$d' ${file}; ${PATRONICTL} resume --wait`);
  await company.shows(db2, `${PATRONICTL} list`, /db2 .*Sync Standby/);
}

async function takeOver(): Promise<void> {
  const { mon1, db1, db2 } = company.at;
  await db1.type(`${PATRONICTL} edit-config --force -q -s synchronous_mode=true`);
  await company.shows(db1, `${PATRONICTL} list`, /db2 .*Sync Standby/);
  const advice = (await mon1.run("rex validate")).output;
  // The default durability keeps commits synchronous, so there is nothing to choose.
  expect(advice).not.toMatch(/set durability|SET synchronous_standby_names/);
  await refusedForTag();
  const session = await company.session();
  expect(await company.follow(PAGE, "2.", { oneByOne: true })).toContain("SUCCESSFUL");
  expect((await company.settled()).primary).toBe(db1);
  expect(await company.session()).toBe(session);
  const slots = `cd /; runuser -u postgres -- psql -Atc '${SLOTS}'`;
  await company.shows(db1, slots, /^interrex_db2\n$/);
  await company.shows(db2, slots, /^interrex_db1\n$/);

  // A boot brings no Patroni, and takes its password file away.
  await company.shows(db2, "rex agent setup", /Everything is as it should be|nothing else to do/);
  await db2.reboot();
  await company.settled();
  expect((await db2.run("pgrep -x patroni || ls /tmp/pgpass")).status).not.toBe(0);
  await company.rex("switch to db2");
  await company.settled();
  // The agents have started both servers by now, and the application has come in by Patroni's rule.
  for (const host of [db1, db2]) expect(await sql(host, "SHOW max_connections; SHOW work_mem;")).toBe("137\n7MB\n");
  expect(await company.lostRows()).toEqual([]);

  await db1.type(`systemctl start ${UNIT}`);
  await company.shows(company.at.mon1, "rex ls", /db1 has a second manager: Patroni runs/);
  await db1.type(`systemctl stop ${UNIT}`);
  await company.settled();
}

async function goBack(): Promise<void> {
  const { db1, db2 } = company.at;
  const session = await company.session();
  // So Patroni leaves it where its members have other names than the hosts.
  await db2.type(`echo "synchronous_standby_names = 'node1'" >> /etc/postgresql/17/main/postgresql.conf`);
  let steps = 0;
  const between = async () => {
    if ((steps += 1) === 3) await company.shows(db2, `${PATRONICTL} list`, /db2 .*Leader .*running/);
    expect(await company.session()).toBe(session);
  };
  expect(await company.follow(PAGE, "3.", { oneByOne: true, between })).toContain(`enable --now ${UNIT}`);
  expect(await company.session()).toBe(session);
  const stream = "SELECT slot_name, sync_state FROM pg_replication_slots JOIN pg_stat_replication ON pid = active_pid";
  await company.shows(db2, `cd /; runuser -u postgres -- psql -Atc '${stream}'`, /^db1\|sync\n$/);
  await company.shows(db2, `${PATRONICTL} list`, /db1 .*Sync Standby/);
  await db1.type(`${PATRONICTL} switchover --leader db2 --candidate db1 --force`);
  await company.patroniHas("db1", "db2");
}

beforeAll(async () => {
  const why = whyNoHosts();
  if (why !== null) throw new Error(`no test hosts: ${why}`);
  company = new PatroniCompany();
  await company.install();
}, 1_200_000);
afterAll(() => company?.remove());

// Spec: FOUND-13, FOUND-14
test("Interrex watches servers that Patroni manages, takes them over, and hands them back to Patroni, without losing a write", async ({
  onTestFailed,
}) => {
  onTestFailed(async () => void process.stdout.write(`${await company.evidence()}\n${await company.journals()}`));
  for (const step of [watch, patroniFailsOver, takeOver, goBack]) await step();
  expect(await company.lostRows()).toEqual([]);
  process.stdout.write(`beside Patroni: 0 of ${company.rows.length} acknowledged rows lost\n`);
}, 900_000);
