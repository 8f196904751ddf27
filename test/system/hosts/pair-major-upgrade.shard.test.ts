/** `upgrade to 18` on the pair of docs/install/pair.md, with systemd and pgBackRest. Spec: UPGRADE-4 */
import { cpSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, beforeEach, describe, expect, onTestFinished, test } from "vitest";
import { whyNoHosts } from "../../support/harness/hosts/hosts.ts";
import type { Machine } from "../../support/harness/hosts/machine.ts";
import { startReceiver } from "../../support/harness/hosts/production.ts";
import { STORAGE } from "../../support/harness/hosts/storage.ts";
import { textOf } from "./examples.ts";
import { type Pair, PairWithSmallHost } from "./pair.ts";

/** Debian 13 has only PostgreSQL 17. `.ci/install` puts conda-forge's 18 there. */
const NEXT_MAJOR = "/opt/interrex-postgresql-18";
const INSTALL = `cp -a /share/18 /usr/lib/postgresql/18; ln -s /usr/lib/postgresql/18 ${NEXT_MAJOR}`;

const psql = (host: Machine, sql: string, options = "") =>
  host.type(`runuser -l postgres -c 'psql -qAt ${options}'`, sql);

/** Debian's 17.12 gives columns the option `pg_attver`, which the older 18.6 rejects. So this copy of it dumps none. */
function ignoreColumnOptions(program: string): void {
  const text = readFileSync(program, "latin1").replace("array_to_string(a.attoptions", "array_to_string(NULL::text[]");
  writeFileSync(program, text, "latin1");
}

describe("a pair that is upgraded to the next PostgreSQL major version", { timeout: 900_000 }, () => {
  let pair: Pair;

  beforeEach(({ onTestFailed }) =>
    onTestFailed(async () => void process.stdout.write(`${await pair.evidence()}\n${await pair.journals()}`)),
  );

  beforeAll(async () => {
    const why = whyNoHosts();
    if (why !== null) throw new Error(`no test hosts: ${why}`);
    pair = new PairWithSmallHost("postgres", ["db3"]);
    pair.storage = STORAGE;
    await pair.powerOn();
    cpSync(NEXT_MAJOR, join(pair.hosts.share, "18"), { recursive: true, verbatimSymlinks: true });
    ignoreColumnOptions(join(pair.hosts.share, "18/bin/pg_dump"));
  }, 1_200_000);

  afterAll(() => pair?.remove());

  test("refuses the upgrade until both hosts have the new version, and keeps its rows, settings and backups through it", async () => {
    onTestFinished(startReceiver(pair));
    const { mon1, db1, db2 } = pair.at;
    await pair.typePage("1.");
    await pair.typePage("2.", { only: "mon1" });
    for (const heading of ["3.", "5.", "6.", "7.", "Connect"]) await pair.typePage(heading);
    for (const host of [db1, db2]) await psql(host, "ALTER SYSTEM SET work_mem = '13MB'");
    await pair.startWriting();

    await db1.type(INSTALL);
    expect(await mon1.run(textOf("upgrade-check"))).toMatchObject({
      status: 1,
      output: expect.stringMatching(/db2: .*install PostgreSQL 18 on this host/),
    });
    await db2.type(INSTALL);
    await pair.losesNothing("upgrade to 18", async () => {
      const transcript = await mon1.type(`${textOf("upgrade").trim()} --yes`);
      process.stdout.write(transcript);
      expect(transcript).not.toMatch(/Cloning|FAILED|WARNING/);
    });
    for (const host of [db1, db2]) {
      expect(await psql(host, "SHOW work_mem; SHOW server_version")).toMatch(/^13MB\n18\./);
      expect(await host.type("systemctl is-active postgresql@18-main")).toBe("active\n");
    }
    expect((await mon1.run("rex validate --production")).output).toMatch(/lacks nothing|No point in time can be/);
    await pair.shows(mon1, "rex validate --production", /alpha lacks nothing for production/, 300_000);
  });

  test("can be restored from its backups to a point in time after the upgrade", async () => {
    const { db1 } = pair.at;
    const time = (await psql(db1, "CREATE TABLE earlier (); SELECT clock_timestamp()")).trim();
    await psql(db1, "CREATE TABLE later (); SELECT pg_switch_wal()");
    const said = await db1.type(`rex backup restore --to '${time}' --into /var/tmp/recovered`);
    const options = /-h \S+ -p \d+/.exec(said)?.[0] ?? said;
    expect(await psql(db1, "SELECT to_regclass('earlier'), to_regclass('later')", options)).toBe("earlier|\n");
  });

  test("still fails over after the old version is removed, and the former primary returns after a reboot", async () => {
    const { mon1, db1, db2 } = pair.at;
    await pair.losesNothing("upgrade finish", async () => {
      await mon1.type(`${textOf("upgrade-finish").trim()} --yes`);
      for (const host of [db1, db2]) {
        expect(await host.type("ls /etc/postgresql; pg_lsclusters -h | cut -d' ' -f1")).toBe("18\n18\n");
        // The upgrade has written the units as setup would. They are only newer than the agent.
        expect(await host.type("rex agent setup --apply")).toMatch(/Done:\n {2}restart interrex-agent\.service.*\s*$/);
      }
    });
    await pair.losesNothing("a failover after the upgrade", async () => {
      await db1.powerOff();
      await pair.untilPrimary("db2");
      await db1.powerOn();
      await pair.settled();
    });
  });

  test("can be joined by a new member after the upgrade", async () => {
    const { mon1, db3 } = pair.at;
    await db3.type(`apt-get install /share/interrex_*.deb nftables postgresql pgbackrest
      pg_dropcluster --stop 17 main; ${INSTALL}; pg_createcluster 18 main --start`);
    await db3.type(
      `rex agent setup --join --backups ${STORAGE} --apply`,
      await pair.rex("member add db3 --join 2>/dev/null"),
    );
    await pair.shows(mon1, "rex ls", /db3\(slave:ONLINE/);
    expect(await psql(db3, "SELECT to_regclass('later')")).toBe("later\n");
  });
});
