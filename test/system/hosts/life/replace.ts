/** The primary's host is lost, a new one takes its name, and the old one comes back. Spec: HOSTS-3 */
import { expect } from "vitest";
import { readSectionBlocks } from "../../../support/harness/hosts/page.ts";
import type { Company } from "../company.ts";
import { installPackages } from "./install.ts";

const [REPLACE = "", JOIN = ""] = readSectionBlocks("operate/replacing-a-host.md", "Replace").flatMap(
  ({ commands }) => commands,
);
const KEYS = {
  postgres: 'backup_tool = "pgbackrest"\\nbackup_stanza = "alpha"',
  mariadb: 'backup_tool = "mariadb-backup"\\nbackup_directory = "/var/backups"',
  mysql: 'backup_tool = "clone"\\nbackup_directory = "/var/backups"',
};
const READ_ONLY = `cd /; runuser -u postgres -- psql -Atc 'SELECT pg_is_in_recovery()::int' || mariadb -BNe 'SELECT @@read_only + 0'`;

export async function replaceLostPrimary(company: Company): Promise<void> {
  const { mon1, db1: old } = company.at;
  if ((await company.settled()).primary !== old) await company.rex("switch to db1");
  await company.rex("set durability sync 1");
  // The agent looks for the timer at its start, and then only every 30 s.
  await old.type(`sed -i '/^\\[server\\]/a ${KEYS[company.engine]}' /etc/interrex/agent.toml
    rex agent setup --monitoring-port 9187 --apply
    systemctl enable --now interrex-backup.timer; echo '# with backups' >> /etc/interrex/agent.toml; rex agent setup --apply; sync -f /`);
  expect((await mon1.run(REPLACE)).output).toContain("is the primary");

  const host = await company.hosts.replace("db1", "10.77.0.21");
  await installPackages(company, host);
  await company.losesNothing("the primary's host is lost and replaced", async () => {
    await old.powerOff();
    await company.shows(mon1, "rex ls", /FAILED-OVER-TO/);
    await host.type(JOIN, await mon1.type(`${REPLACE} 2>/dev/null`));
    await company.shows(mon1, "rex ls", /db1\(slave:ONLINE/);
  });
  expect(await host.type("cat /etc/interrex/agent.toml")).toMatch(/^backup_tool = [^]*"10.77.0.21"\n.*\nport = 9187/m);
  expect(await host.type("cat /etc/interrex/agent.toml")).toMatch(/^stream_tag = "[0-9a-f]{6}"$/m);
  expect(await host.type("systemctl is-active interrex-backup.timer")).toBe("active\n");

  await company.losesNothing("the old host comes back", async () => {
    await old.powerOn();
    await company.shows(old, "journalctl -u interrex-agent -o cat", /another host is 'db1' now/);
    await company.rex("switch to db1");
  });
  // The hosts of MySQL have no client.
  if (company.engine !== "mysql") await company.shows(old, READ_ONLY, /^1$/m);
  expect(await company.rex("events")).not.toMatch(
    /identity-forked|member-strayed|writes-lost|diverged|command=(?:provision|rebuild)/,
  );
  expect((await company.status()).problems.map(({ code }) => code)).not.toContain("writes-lost");
  await old.powerOff();

  // The other members make no backups.
  await host.type("sed -i /^backup_/d /etc/interrex/agent.toml; rex agent setup --apply");
  await company.settled();
}
