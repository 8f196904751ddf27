/**
 * The recommended pair survives updates of its server's package that nobody attends. `test:versions` runs this with the
 * packages of Debian unstable. The shards have Debian 13's MariaDB, and for MySQL an imitation of the package's script.
 */
import { afterAll, beforeAll, beforeEach, describe, expect, test } from "vitest";
import { whyNoHosts } from "../../support/harness/hosts/hosts.ts";
import { SUITE } from "../../support/harness/hosts/image.ts";
import type { Machine } from "../../support/harness/hosts/machine.ts";
import { installMysql, installMysqlClients } from "../../support/harness/hosts/mysql.ts";
import { STORAGE } from "../../support/harness/hosts/storage.ts";
import { until } from "../../support/harness/until.ts";
import { PairWithSmallHost } from "./pair.ts";

const ACCOUNT = "CREATE DATABASE app; CREATE USER app@'%' IDENTIFIED BY 'secret'; GRANT ALL ON app.* TO app@'%'";
const PACKAGES = { mysql: "mysql-server mysql-server-core", mariadb: "mariadb-server mariadb-server-core" };

/** Starts the server as the package's script does, with the given statements as its init file. */
function runInitFile(statements: string): string {
  return `work=$(mktemp -d); echo "${statements}" | tr '|' '\\n' > $work/sql; chown -R mysql:mysql $work
    $(command -v mysqld || echo /share/mysql/bin/mysqld) --user=mysql --init-file=$work/sql --socket=$work/mysqld.sock --pid-file=$work/pid`;
}

const IMITATION = `systemctl stop mysql; install -d -o mysql /run/mysqld
  ${runInitFile("USE mysql;|ALTER USER 'debian-sys-maint'@localhost IDENTIFIED BY 'own';|SHUTDOWN;")}
  systemctl start mysql || true`;

export function testPackageUpdates(engine: keyof typeof PACKAGES): void {
  const isImitated = engine === "mysql" && SUITE !== "unstable";
  const update = (host: Machine): Promise<string> =>
    host.type(isImitated ? IMITATION : `apt-get install --reinstall ${PACKAGES[engine]}`);

  describe(`updates of ${engine}'s package on a pair with Debian ${SUITE}`, { timeout: 1_200_000 }, () => {
    let pair: PairWithSmallHost;

    const expectNoRepair = async (): Promise<void> => {
      await pair.settled();
      expect(await pair.rex("operations")).not.toMatch(/provision|restore|rebuild/);
      expect(await pair.rex("events")).not.toMatch(/errant|diverged|cloned/);
    };

    beforeEach(({ onTestFailed }) =>
      onTestFailed(async () => void process.stdout.write(`${await pair.evidence()}\n${await pair.journals()}`)),
    );

    beforeAll(async () => {
      const why = whyNoHosts();
      if (why !== null) throw new Error(`no test hosts: ${why}`);
      pair = new PairWithSmallHost(engine);
      pair.storage = STORAGE;
      await pair.powerOn();
      const { db1, db2 } = pair.at;
      if (isImitated) {
        await Promise.all([installMysql(pair.hosts), installMysqlClients(pair.hosts)]);
        await db1.type(`mysql -e "CREATE USER 'debian-sys-maint'@localhost IDENTIFIED BY 'own'"`);
      } else {
        // The shared directory needs the same uid on both hosts.
        const install = `useradd --system --uid 800 --user-group mysql; apt-get install ${PACKAGES[engine]}`;
        await Promise.all([db1, db2].map((host) => host.type(install)));
      }
      await db1.type(`${engine} -e "${ACCOUNT}"`);
      await pair.typePage("1.");
      await pair.typePage("2.", { only: "mon1" });
      for (const step of ["3.", "5."]) await pair.typePage(step);
      await pair.settled();
      await pair.startWriting();
      process.stdout.write(await db1.type(`${engine} -Ne 'SELECT @@version'`));
    }, 1_200_000);

    afterAll(() => pair?.remove());

    // Spec: SERVICE-4
    test("the replica and then the primary are updated, with one switch", async () => {
      const { primary, replica } = await pair.settled();
      await pair.losesNothing("update of the replica", () => update(replica));
      await expectNoRepair();
      await pair.losesNothing("update of the primary", () => update(primary));
      await expectNoRepair();
      expect(await pair.moves()).toEqual(["switch succeeded"]);
    });

    test("updating the second host right after the first loses no write, and needs no repair", async () => {
      const { primary, replica } = await pair.settled();
      await pair.losesNothing("update of one after the other", async () => {
        for (const host of [primary, replica]) await update(host);
      });
      await expectNoRepair();
      expect((await pair.status()).policy).toBe("automatic");
    });

    test("both hosts are updated at the same moment, and writes resume without an operator", async () => {
      await pair.losesNothing("update of both at once", () => Promise.all([pair.at.db1, pair.at.db2].map(update)));
      await expectNoRepair();
      expect((await pair.status()).policy).toBe("automatic");
    });

    test.for(engine === "mysql" ? [engine] : [])(
      "a %s server that is started by hand outside systemd is not killed, and refuses writes even from root",
      async () => {
        const { replica } = await pair.settled();
        const output = await replica.type(`systemctl stop mysql; install -d -o mysql /run/mysqld
        ${runInitFile("SELECT 1;")} > /dev/null 2>&1 &
        until mysql -S $work/mysqld.sock -e '' 2> /dev/null; do sleep 0.5; done; sleep 5
        ! mysql -S $work/mysqld.sock -e "ALTER USER app@'%' IDENTIFIED BY 'other'"
        kill $!; wait; systemctl start mysql`);
        expect(output).toContain("super-read-only");
        await expectNoRepair();
      },
    );

    // Spec: CHOOSE-13
    test.for(engine === "mysql" ? [engine] : [])(
      "no write is lost if the replica returns while a package's own %s server runs on the primary's data",
      async () => {
        const { primary, replica } = await pair.settled();
        await replica.type("systemctl stop mysql");
        const runPackageServer = () =>
          primary.type(`systemctl stop mysql; install -d -o mysql /run/mysqld
          ${runInitFile("SELECT 1;")} > /dev/null 2>&1 &
          until mysql -S $work/mysqld.sock -e '' 2> /dev/null; do sleep 0.5; done
          touch /run/updating; while [ -e /run/updating ]; do sleep 0.5; done
          kill $!; wait; systemctl start mysql`);
        const startReplica = async () => {
          await primary.type("until [ -e /run/updating ]; do sleep 0.5; done");
          await replica.type("systemctl start mysql");
          try {
            await until("the failover waits for the primary", {}, async () =>
              (await pair.rex("events")).includes("members-awaited"),
            );
          } finally {
            await primary.type("rm /run/updating");
          }
        };
        await pair.losesNothing("return of the replica", () => Promise.all([runPackageServer(), startReplica()]));
        await expectNoRepair();
      },
    );

    test("a backup is verified, and a crash of the primary causes a failover", async () => {
      const { primary, replica } = await pair.settled();
      await pair.rex("backup");
      expect(await pair.rex("--wait 600 backup verify")).toContain("WAS SUCCESSFUL");
      await pair.losesNothing("failover", async () => {
        await primary.type("pkill -9 -ox 'mysqld|mariadbd'");
        await pair.untilPrimary(replica.name);
      });
    });

    test("`ls` reports an errant transaction after an ALTER USER is run directly on a replica", async () => {
      const { replica } = await pair.settled();
      await pair.rex("set policy manual");
      const unlock = engine === "mysql" ? "SET GLOBAL super_read_only = 0; " : "";
      await replica.type(`${engine} -e "${unlock}ALTER USER app@'%' ACCOUNT UNLOCK"`);
      await pair.shows(pair.at.mon1, "rex ls", /errant transaction[^]*ALTER USER/);
      expect(await pair.rex("ls")).not.toContain("No data was changed");
    });
  });
}
