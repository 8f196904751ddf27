/** `rex agent setup --join --backups` with MariaDB. The tests of docs/install/pair.md do the same with PostgreSQL. */
import { expect, test } from "vitest";
import { onHosts } from "./story.ts";

const SETUP = "rex agent setup --join --apply --backups";

onHosts(
  "joining with backups",
  "mariadb",
  (get) => {
    test("`setup --join --backups` produces a verified backup, and is refused on a connector-only host or if the backup directory is missing", async () => {
      const company = get();
      const { mon1, db1, db2 } = company.at;
      await Promise.all([
        mon1.type("apt-get install interrex interrex-coordinator; rex coordinator setup --tls --apply"),
        ...[db1, db2].map((host) => host.type("apt-get install interrex mariadb-server mariadb-backup nftables")),
      ]);
      company.lines = await company.rex(
        "create alpha --members db1,db2 --primary db1 --routers app1 --production --join",
      );

      expect((await db1.run(`${SETUP} /mnt/backups`, company.findJoinLine("app1"))).output).toContain(
        "not for a router",
      );
      expect((await db1.run(`${SETUP} /mnt/none`, company.findJoinLine("db1"))).output).toContain("no such directory");
      await db1.type("test ! -e /etc/interrex/token");

      for (const host of [db1, db2])
        expect(await host.type(`${SETUP} /mnt/backups`, company.findJoinLine(host.name))).not.toContain("Left to you");
      await company.settled();
      await company.shows(mon1, "rex validate --production --cached || true", /backups: ok/, 300_000);
      expect(await company.moves()).toEqual([]);
    }, 900_000);
  },
  { hasDisks: true, only: ["mon1", "db1", "db2"] },
);
