/** A release, installed from its own packages, is upgraded and rolled back by the manual while an application writes. */
import { dirname, join } from "node:path";
import { expect, test } from "vitest";
import { RELEASE } from "#shared/domain/version.ts";
import { example } from "../../support/harness/hosts/page.ts";
import { checkOutRelease } from "../../support/harness/released-checkout.ts";
import type { Company } from "./company.ts";
import { onHosts } from "./story.ts";

/** The versions of the processes that run, which need not be those that are installed. */
export async function listRunningVersions(company: Company): Promise<(string | undefined)[]> {
  const { coordinator, datasources, routers } = await company.status();
  return [coordinator, ...datasources.map(({ manager }) => manager), ...routers].map(({ version }) => version);
}

export async function typeExample(company: Company, name: string, fillIn = (line: string, _host: string) => line) {
  const { hosts, commands } = example(name);
  for (const host of hosts) for (const line of commands) await company.at[host].type(fillIn(line, host));
}

async function setUpStandby(company: Company): Promise<void> {
  const [fetch = "", setUp = ""] = example("standby").text.split(" | ");
  await company.at.app1.type(setUp, await company.at.mon1.type(fetch.replace("ssh mon1 ", "")));
  await company.shows(company.at.mon1, "rex ls", /STANDBY\[.*:ONLINE/);
}

function readSetupFiles(company: Company): Promise<string[]> {
  const line = "find /etc/systemd/system /etc/interrex/agent.toml -type f -path '*interrex*' | sort | xargs tail -n +1";
  return Promise.all(
    [company.at.mon1, company.at.db1, company.at.app1].map((host) => host.type(`(${line}) 2>/dev/null`)),
  );
}

export async function expectFailover(company: Company): Promise<void> {
  const { primary } = await company.settled();
  await company.losesNothing("failover", async () => {
    await primary.type("kill -9 $(pgrep -ox postgres)");
    await company.shows(company.at.mon1, "rex operations", /failover automatic succeeded/);
  });
  await company.rex(`datasource ${primary.name} recover`);
  expect((await company.settled()).primary.name).not.toBe(primary.name);
}

export function testUpgrade(version: string, commit: string): void {
  const findSources = ({ hosts }: Company) => checkOutRelease(commit, join(dirname(hosts.share), "released"));
  const declare = (get: () => Company): void => {
    let setupFiles: string[];
    const fillIn = (line: string, host: string): string =>
      line
        .replace(/=VERSION$/, host === "app1" ? "$& interrex-coordinator$&" : "$&")
        .replaceAll("VERSION", `${version}-1`);

    test(
      "before the upgrade, the previous release is installed and runs a healthy dataservice",
      { timeout: 1_200_000 },
      async () => {
        const company = get();
        for (const step of ["1.", "2."]) await company.follow("install/postgresql.md", step);
        await company.settled();
        await company.follow("install/postgresql.md", "3.");
        await company.startWriting();
        expect(await listRunningVersions(company)).toEqual(Array(5).fill(version));
        await setUpStandby(company);
        setupFiles = await readSetupFiles(company);
        await typeExample(company, "coordinator-backup");
        await company.publish();
        await Promise.all(company.hosts.all.map((host) => company.update(host)));
      },
    );

    test("if hosts are upgraded before the coordinator, setup leaves the old agent running, and says why", async () => {
      const company = get();
      const { db3 } = company.at;
      await db3.type("apt-get install interrex");
      const refusal = /older than this agent[^]*rex coordinator setup --apply/;
      for (const command of ["rex agent setup --apply", "rex agent --check"])
        expect(await db3.type(`! ${command} 2>&1`)).toMatch(refusal);
      await company.settled();
      expect(await listRunningVersions(company)).toEqual(Array(5).fill(version));
    });

    test("if an upgraded agent is restarted before the coordinator's upgrade, the new `ls` and `validate` name that as the cause", async () => {
      const company = get();
      const { db3, mon1 } = company.at;
      await db3.type("systemctl restart interrex-agent");
      await mon1.type("apt-get install interrex interrex-coordinator");
      const cause = /If db3 has been upgraded, that is why/;
      await company.shows(mon1, "rex ls 2>&1", cause);
      expect(await mon1.type("! rex validate 2>&1")).toMatch(cause);
    });

    test(
      "the manual's steps replace every process of Interrex, and restart no server",
      { timeout: 600_000 },
      async () => {
        const company = get();
        const pid = await company.at.db1.type("pgrep -ox postgres");
        const [onCoordinator, onAgents] = [example("upgrade-coordinator"), example("upgrade-agents")];
        await company.losesNothing("upgrade", async () => {
          for (const host of [company.at.app1, company.at.mon1])
            for (const command of onCoordinator.commands) await host.type(command);
          for (const host of [...onAgents.hosts, "app1" as const])
            for (const command of onAgents.commands) await company.at[host].type(command);
        });
        await company.settled();
        expect(await listRunningVersions(company)).toEqual(Array(5).fill(RELEASE));
        expect(await company.at.db1.type("pgrep -ox postgres")).toBe(pid);
        expect(await company.moves()).toEqual([]);
        expect(await company.at.mon1.type("rex coordinator setup")).not.toContain("restart");
      },
    );

    test("after the upgrade, replicas verify the primary, and setup only offers to narrow what it had opened", async () => {
      const company = get();
      const { db1, db2, db3 } = company.at;
      const stream = `cd /; runuser -u postgres -- psql -Atc "SELECT conninfo FROM pg_stat_wal_receiver"`;
      for (const host of [db2, db3]) await company.shows(host, stream, /channel_binding=require/);
      expect(await db1.type("rex agent setup --apply")).toContain(`listen_addresses = 'localhost,${db1.address}'`);
      expect(await db1.type("grep ^listen_addresses /etc/postgresql/17/main/postgresql.conf")).toContain("'*'");
    });

    test("after the upgrade, a crash of the primary causes a failover", () => expectFailover(get()));

    // The backup is from before that failover, so it names the wrong primary.
    test(
      "the manual's rollback restores the previous release, and restarts no server",
      { timeout: 600_000 },
      async () => {
        const company = get();
        const { primary } = await company.settled();
        const [pid, moves] = [await primary.type("pgrep -ox postgres"), await company.moves()];
        await company.losesNothing("rollback of the agents", () => typeExample(company, "roll-back-agents", fillIn));
        await company.settled();
        expect(await listRunningVersions(company)).toEqual([RELEASE, ...Array(4).fill(version)]);
        expect(await company.moves()).toEqual(moves);
        await company.losesNothing("rollback of the coordinator", async () => {
          await company.at.app1.type(example("roll-back-coordinator").commands[1] ?? "");
          await typeExample(company, "roll-back-coordinator", fillIn);
          await company.shows(company.at.mon1, "rex ls", /MANUAL:RESTORED/);
          await typeExample(company, "roll-back-policy");
          await setUpStandby(company);
        });
        expect((await company.settled()).primary.name).toBe(primary.name);
        expect(await listRunningVersions(company)).toEqual(Array(5).fill(version));
        expect(await primary.type("pgrep -ox postgres")).toBe(pid);
        expect(await readSetupFiles(company)).toEqual(setupFiles);
      },
    );

    test("the previous release fails over after the rollback", () => expectFailover(get()));
  };
  onHosts(`an upgrade from the packages of ${version}`, "postgres", declare, { findSources });
}
