/** The manual's examples for rare work on a dataservice of PostgreSQL: the coordinator, backup tools, and upgrades. */
import { cpSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { configure, expectSample, feed, issueCertificate, psql, returnToDb1, run, textOf } from "./examples.ts";
import { install } from "./life/install.ts";
import { onInstalledHosts } from "./story.ts";

/** Debian 13 has only PostgreSQL 17. `.ci/install` puts conda-forge's 18 there. */
const NEXT_MAJOR = "/opt/interrex-postgresql-18";
const [OLD, NEW] = ["/var/lib/postgresql/17/main", "/var/lib/postgresql/18/main"];

onInstalledHosts(
  "the examples for maintenance",
  (get) => {
    test("the manual's commands check the coordinator, copy its folder and restart it, and no write is lost", async () => {
      const company = get();
      const { mon1 } = company.at;
      await install(company);
      await run(company, "own-ca");
      // Whether the latencies fit depends on how busy this machine is.
      expect((await mon1.run(textOf("coordinator-check"))).output).toContain("never two leases at once");
      await company.losesNothing("the coordinator stops twice", async () => {
        await run(company, "copy-folder");
        expectSample((await mon1.run("systemctl stop interrex-coordinator; rex ls")).output, "unreachable");
        await run(company, "restart-coordinator");
      });
      expect(await mon1.type("tar -tf interrex-coordinator.tgz")).toContain("secrets.json");
      await company.shows(mon1, "rex ls", /AUTOMATIC:ONLINE/);
    }, 900_000);

    test("after the coordinator's host is lost, the manual's steps restore the coordinator from its backup on a new host, and no write is lost", async () => {
      const company = get();
      await company.settled();
      await run(company, "coordinator-backup");
      const backup = await company.at.mon1.type("cat interrex.json");
      await company.losesNothing("the coordinator's host is replaced", async () => {
        await company.at.mon1.powerOff();
        const host = await company.hosts.replace("mon1");
        await company.prepare(host);
        await host.type(
          "cat | install -m 600 /dev/stdin interrex.json; apt-get install interrex interrex-coordinator",
          backup,
        );
        await run(company, "coordinator-restore");
        await company.shows(host, "rex ls", /AUTOMATIC:ONLINE/);
      });
      expect((await company.settled()).primary.name).toBe("db1");
    });

    test("a coordinator set up with the company's certificate is trusted by a console that has the company's CA", async () => {
      const company = get();
      const { mon2 } = company.at;
      await issueCertificate(company, [mon2], "/etc/ssl/rex");
      await mon2.type("apt-get install interrex interrex-coordinator");
      await run(company, "coordinator-certificate");
      expect(
        await mon2.type("rex create beta --members a,b --primary a --join --ca-file /etc/ssl/rex/ca.pem"),
      ).toContain("rex_join_");
      await mon2.powerOff();
    });

    test("the manual's steps upgrade the coordinator and the agents without a switch, a failover or a lost write", async () => {
      const company = get();
      const { mon1, db1, db2, db3, db4 } = company.at;
      await company.publish();
      await Promise.all([mon1, db1, db2, db3, db4].map((host) => company.update(host)));
      for (const name of ["upgrade-coordinator", "upgrade-agents"])
        await company.losesNothing(name, () => run(company, name));
      for (const host of [mon1, db1]) expect(await host.type("rex --version")).toContain(`-${company.revision} for `);
      expect(await company.moves()).toEqual([]);
    }, 900_000);

    test("a new host can join without copying the primary's server settings, and after its removal can join again with a token file", async () => {
      const company = get();
      const { db4 } = company.at;
      await db4.type(
        "apt-get install interrex postgresql; echo work_mem = 9MB >> /etc/postgresql/17/main/postgresql.conf",
      );
      await run(company, "own-settings", { input: await company.rex("member add db4 --join 2>/dev/null") });
      expect(await db4.type("runuser -l postgres -c 'psql -Atc \"SHOW work_mem\"'")).toBe("9MB\n");
      await company.shows(company.at.mon1, "rex ls", /db4\(slave:ONLINE/);
      await company.rex("member remove db4 --yes");
      await db4.type("cp /etc/interrex/ca.pem .; rex agent remove --purge --apply");
      await db4.type("cat | install -m 600 /dev/stdin token", await company.rex("member add db4 2>/dev/null"));
      await run(company, "setup-with-token");
      await company.shows(company.at.mon1, "rex members", /db4\(ONLINE/);
      await company.rex("member remove db4 --yes");
      await db4.powerOff();
    });

    test("backups configured by hand, with pgBackRest and then with a custom command, are taken and pass verification", async () => {
      const company = get();
      const { db1, db2, db3 } = company.at;
      await db1.type("install -d -o postgres /mnt/backups/pgbackrest /mnt/backups/alpha");
      await feed(company, "pgbackrest-conf", "cat > /etc/pgbackrest.conf");
      await feed(company, "archive-settings", "cat >> /etc/postgresql/17/main/postgresql.conf");
      await company.rex("restart --rolling");
      const { primary } = await company.status();
      await [db1, db2, db3]
        .find(({ name }) => name === primary)
        ?.type("runuser -u postgres -- pgbackrest --stanza=alpha stanza-create");
      for (const tool of ["pgbackrest", "backup-command"]) {
        for (const host of [db1, db2, db3]) await host.type("sed -i /^backup_/d /etc/interrex/agent.toml");
        await configure(company, tool);
        await company.rex("backup");
        expect(await company.rex("backup verify")).toContain("SUCCESSFUL");
      }
      await returnToDb1(company);
    }, 900_000);

    test("the manual's steps upgrade the primary to the next PostgreSQL major version, and keep its data", async () => {
      const company = get();
      const { mon1, db1 } = company.at;
      cpSync(NEXT_MAJOR, join(company.hosts.share, "18"), { recursive: true, verbatimSymlinks: true });
      await db1.type(`ln -s /share/18 ${NEXT_MAJOR}; ln -s /share/18 /usr/lib/postgresql/18`);
      // A table of 17.12 can have the option `pg_attver`, which 18.6 rejects. So the data is a large object.
      await company.stopWriting();
      await psql(company, "DROP TABLE t; SELECT lo_from_bytea(7000, 'kept')");
      await run(company, "rehearse-upgrade");
      await company.rex("set durability async");
      await company.rex("set policy maintenance");

      await db1.type(`runuser -l postgres -c '/usr/lib/postgresql/17/bin/pg_ctl -D ${OLD} stop -m fast'`);
      await company.shows(mon1, "rex ls", /Nobody can write/);
      await db1.type(`systemctl stop interrex-agent; rm ${OLD}/standby.signal`);
      const onDebian = `${OLD} -o "-c config_file=/etc/postgresql/17/main/postgresql.conf"`;
      await run(company, "pg-upgrade", { user: "postgres", fill: { OLD: onDebian, NEW } });
      await run(company, "single-user", { user: "postgres", fill: { OLD, NEW } });
      await db1.type(`cp -a /etc/postgresql/17 /etc/postgresql/18
        sed -i 's,\\([/@]\\)17\\([/-]\\),\\118\\2,' /etc/postgresql/18/main/postgresql.conf /etc/interrex/agent.toml
        systemctl start interrex-agent`);
      await company.shows(mon1, "rex ls --json", /wrong-system/);
      await company.rex("datasource db1 upgraded --yes");
      expect(await psql(company, "CREATE TABLE t (); SELECT encode(lo_get(7000), 'escape'), version()")).toContain(
        "kept|PostgreSQL 18.",
      );
    });

    test("the manual's command deletes the dataservice, which `ls` then no longer finds", async () => {
      const company = get();
      await run(company, "delete-dataservice");
      await expect(company.rex("ls --service alpha")).rejects.toThrow(/no.such|not.found|unknown/);
    });
  },
  { hasDisks: true, hasFourth: true, hasStandby: true },
);
