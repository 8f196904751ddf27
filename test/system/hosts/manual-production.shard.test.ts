/** The manual's examples for the daily work with a dataservice of PostgreSQL that is fit for production. */
import { expect, test } from "vitest";
import type { RestoreOutcome } from "#shared/domain/recovery.ts";
import { RECEIVER_URL, startReceiver } from "../../support/harness/hosts/production.ts";
import { allowSsh } from "../../support/harness/hosts/ssh.ts";
import { configure, expectSample, feed, psql, returnToDb1, run, textOf } from "./examples.ts";
import { installOnly, installPackages } from "./life/install.ts";
import { onInstalledHosts } from "./story.ts";

const SLACK = "https://hooks.slack.com/services/...";

onInstalledHosts(
  "the examples for production",
  (get) => {
    test("after the manual's production checklist is followed, `validate --production` passes", async ({
      onTestFinished,
    }) => {
      const company = get();
      const { mon1, app1, db2 } = company.at;

      await run(company, "checksums");
      await installOnly(company);
      expect(await psql(company, "SHOW data_checksums")).toBe("on");
      await allowSsh(app1, [mon1]);
      await run(company, "private-receivers");
      onTestFinished(startReceiver(company));
      expect(await run(company, "production", { fill: { [SLACK]: RECEIVER_URL } })).not.toContain("not in force");
      await company.shows(mon1, "rex validate --production", /./);
      await run(company, "validate-except");
      for (const name of ["backups", "backup-timer", "auto-rebuild", "standby"]) await run(company, name);
      expect(await db2.type("systemctl is-active interrex-backup.timer")).toBe("active\n");
      expectSample(await company.rex("ls"), "standby-online");
      await returnToDb1(company);
      await company.startWriting();
    }, 1_200_000);

    test("the manual's steps recover a dropped table from a backup, and copy it back to the primary", async () => {
      const company = get();
      const { db1 } = company.at;
      const time = await psql(company, "CREATE TABLE orders AS SELECT 42 AS id; SELECT now(); DROP TABLE orders");
      await run(company, "switch-wal", { user: "postgres" });

      const variables = textOf("recovery-variables", { "2026-03-14 09:26:53 CET": time });
      const output = await db1.type(variables + textOf("recovery"));
      expectSample(output, "recovered");
      const [, copyBack = ""] = /To copy a table back.*\n([^]*?)\n\n/.exec(output) ?? [];
      await db1.type(copyBack.replace("DATABASE=postgres", "DATABASE=app"));
      expect(await psql(company, "TABLE orders")).toBe("42");
      expect(await run(company, "verify-here")).toContain("SUCCESSFUL");
    });

    test("`config set` changes server settings, with a restart if needed, and refuses shared_preload_libraries until config_allow permits it", async () => {
      const company = get();
      expectSample(await run(company, "config-set"), "config-changed");
      await company.losesNothing("a restart for a setting", () => run(company, "config-restart"));
      expect(await psql(company, "SHOW work_mem; SHOW timezone; SHOW shared_buffers")).toBe("64MB\nEurope/Berlin\n1GB");
      const preload = "config set shared_preload_libraries pg_stat_statements --restart";
      await expect(company.rex(preload)).rejects.toThrow("config_allow");
      await configure(company, "config-allow");
      await company.settled();
      await company.rex(preload);
      await returnToDb1(company);
    });

    test("an operator can use `rex` with a personal token, and the event log names that operator", async () => {
      const company = get();
      const { mon1, app1 } = company.at;
      const save = (file: string) => `cat | install -D -m 600 -o anna /dev/stdin /home/anna/.config/${file}`;
      await app1.type("useradd -m anna");
      await app1.type(save("rex.token"), await company.rex("token create operator --label anna 2>/dev/null"));
      await app1.type(save("rex-ca.pem"), await mon1.type("cat /var/lib/interrex-coordinator/ca.pem"));
      await feed(company, "rex-toml", save("rex.toml"));
      await app1.type("runuser -l anna -c 'rex set max_backup_age 8d'");
      expect(await run(company, "events")).toContain("anna");
    });

    test("the manual's commands collect diagnostics files from the coordinator's host and from a member", async () => {
      const company = get();
      const { mon1, db2 } = company.at;
      await allowSsh(mon1, [db2]);
      await run(company, "diag");
      for (const file of ["interrex-diag-mon1-*.json", "db2.json"])
        expect(Object.keys(JSON.parse(await mon1.type(`cat ${file}`))).length).toBeGreaterThan(3);
    });

    test("setup on a host that replaces a lost member configures pgBackRest for the existing backups, even without the option --backups", async () => {
      const company = get();
      await company.at.db3.powerOff();
      const host = await company.hosts.replace("db3");
      await installPackages(company, host);
      const line = await company.rex("member replace db3 --force 2>/dev/null");
      expect(await host.type("rex agent setup --join --apply", line)).not.toContain("lacks its stanza");
      expect(await host.type("runuser -u postgres -- pgbackrest info --stanza=alpha")).toContain("status: ok");
    });

    test("the manual's commands create a plain, a Slack and a PagerDuty webhook", async () => {
      const company = get();
      // The hosts can reach none of these receivers.
      await run(company, "webhooks", { fill: { KEY: "0".repeat(32) } });
      expect(await company.rex("webhook ls")).toMatch(/example\.com[^]*slack[^]*pagerduty/);
    });

    test("the manual's steps turn a server recovered from a backup into a new dataservice", async () => {
      const company = get();
      const { mon1, db1, db4 } = company.at;
      await db4.type("apt-get install interrex postgresql pgbackrest nftables; systemctl stop postgresql@17-main");
      await db4.type("cat > /etc/pgbackrest.conf", await db1.type("cat /etc/pgbackrest.conf"));
      const restore = "rex backup restore --stanza alpha --to latest --into /srv/beta --json 2>/dev/null";
      const { advice } = JSON.parse(await db4.type(restore)) as RestoreOutcome;
      await db4.type([...advice.newDataservice, ...advice.start].join("\n"));
      await run(company, "recovered-dataservice");
      await company.shows(mon1, "rex --service beta ls", /db4\(master:ONLINE/);
      expect(await db4.type("runuser -u postgres -- psql app -c 'DELETE FROM t'")).toMatch(/DELETE [1-9]/);
    });
  },
  { hasDisks: true, hasFourth: true },
);
