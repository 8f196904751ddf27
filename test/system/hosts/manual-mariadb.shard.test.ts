/** The manual's examples for MariaDB, on servers with the company's own replication account and certificates. */
import { expect, test } from "vitest";
import type { RestoreOutcome } from "#shared/domain/recovery.ts";
import { configure, feed, issueCertificate, run, textOf } from "./examples.ts";
import { onHosts } from "./story.ts";

const TLS = `cd /etc/mysql; chown -R mysql tls
printf '[mysqld]\\nssl-cert = /etc/mysql/tls/fullchain.pem\\nssl-key = /etc/mysql/tls/key.pem\\n' > mariadb.conf.d/70-tls.cnf
systemctl restart mariadb`;

const SHOP = `CREATE DATABASE shop; USE shop;
CREATE TABLE orders (id int PRIMARY KEY) ENGINE=MEMORY; INSERT INTO orders VALUES (1);
CREATE TABLE cache (id int PRIMARY KEY) ENGINE=MEMORY;
CREATE TABLE sessions (id int PRIMARY KEY)`;

onHosts(
  "the examples for MariaDB",
  "mariadb",
  (get) => {
    test("replicas log in with the company's own replication account, and verify the primary's certificate", async () => {
      const company = get();
      const { app1, db1, db2, db3 } = company.at;
      const members = [db1, db2, db3];
      await issueCertificate(company, members, "/etc/mysql/tls");
      await Promise.all([
        company.follow("install/postgresql.md", "1."),
        app1.type("apt-get install interrex"),
        ...members.map((host) => host.type(`apt-get install interrex mariadb-server mariadb-backup zstd; ${TLS}`)),
      ]);
      await db1.type("mariadb", "GRANT REPLICATION SLAVE ON *.* TO replicator IDENTIFIED BY 'secret' REQUIRE SSL");
      await run(company, "replication-password");
      await feed(company, "replication-tls", "cat >> /etc/interrex/passwords");
      for (const host of members)
        await host.type(
          "rex agent setup --join --replication-user replicator --apply",
          company.findJoinLine(host.name),
        );
      await app1.type("rex agent setup --join --apply", company.findJoinLine("app1"));
      await company.settled();
      expect(await db2.type("mariadb -Ee 'SHOW REPLICA STATUS'")).toMatch(
        /User: replicator[^]*tls\/ca.pem[^]*Verify_Server_Cert: Yes/,
      );
    }, 900_000);

    test("the manual's statements delete a second GTID domain, and the dataservice is healthy again", async () => {
      const company = get();
      const { mon1, db1, db2, db3 } = company.at;
      await db1.type("mariadb", "SET gtid_domain_id = 7; CREATE DATABASE elsewhere");
      await company.shows(mon1, "rex ls --json", /several-domains/);
      for (const host of [db2, db3]) await company.shows(host, "mariadb -e 'SELECT @@gtid_binlog_pos'", /\b7-/);
      for (const host of [db1, db2, db3]) {
        const [flush, show, ...rest] = textOf("delete-domain", { "(N)": "(7)" }).split("\n");
        const [file = ""] = (await host.type("mariadb -N", `${flush}${show}`)).split("\t");
        // Repeated, as the page says: MariaDB purges no file before its binlog checkpoint.
        await company.shows(host, `mariadb -e "${rest.join(" ").replace("FILE", file)}"`, /^/);
      }
      expect((await company.settled()).primary.name).toBe("db1");
    });

    test("the manual's steps take a compressed backup, and recover from it to a point in time while skipping one table's changes", async () => {
      const company = get();
      const { db1 } = company.at;
      await db1.type("install -d -o mysql /mnt/backups/alpha; mariadb", "DROP USER mysql@localhost");
      await feed(company, "backup-account", "mariadb");
      for (const name of ["mariadb-backup", "compression"]) await configure(company, name);
      await db1.type("mariadb", SHOP);
      expect(await company.rex("backup")).toContain("shop.orders (MEMORY)");
      await feed(company, "convert-tables", "mariadb");
      await company.rex("backup");
      expect(await db1.type("ls /mnt/backups/alpha/*/")).toContain("data.tar.zst");
      const time = await db1.type(
        "mariadb -N shop",
        "INSERT INTO sessions VALUES (1); INSERT INTO orders VALUES (2); SELECT NOW() + INTERVAL 1 SECOND",
      );
      await db1.type("cat > /etc/mysql/mariadb.conf.d/80-recovery.cnf", textOf("recovery-options", { "16G": "256M" }));
      // The time must have passed, and be in the archive.
      await company.shows(
        db1,
        `rex backup restore --to '${time.trim()}' --into /var/tmp/recovered --json > restored`,
        /^/,
      );
      const { advice } = JSON.parse(await db1.type("cat restored")) as RestoreOutcome;
      const counts =
        "SELECT (SELECT count(*) FROM shop.orders), count(*), @@innodb_buffer_pool_size >> 20 FROM shop.sessions";
      expect(await db1.type(advice.connect.join("\n"), counts)).toContain("2\t0\t256");
      await db1.type(["mariadb -e 'DROP TABLE shop.orders'", ...advice.copyTable].join("\n"));
      expect(await db1.type("mariadb -Ne 'SELECT id FROM shop.orders'")).toBe("1\n2\n");
    });
  },
  { hasDisks: true },
);
