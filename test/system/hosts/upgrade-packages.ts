/** A release, installed from its own packages, is upgraded by the manual while an application writes. */
import { execFile } from "node:child_process";
import { mkdirSync } from "node:fs";
import { dirname, join } from "node:path";
import { promisify } from "node:util";
import { expect, test } from "vitest";
import { RELEASE } from "#shared/domain/version.ts";
import { example, ROOT } from "../../support/harness/hosts/page.ts";
import type { Company } from "./company.ts";
import { onHosts } from "./story.ts";

async function checkOut(company: Company, commit: string): Promise<string> {
  const source = join(dirname(company.hosts.share), "released");
  mkdirSync(source, { recursive: true });
  const script = 'git -C "$0" archive "$1" | tar -x; npm ci --prefer-offline';
  await promisify(execFile)("bash", ["-ec", script, ROOT, commit], { cwd: source, timeout: 600_000 });
  return source;
}

/** The versions of the processes that run, which need not be those that are installed. */
async function listRunningVersions(company: Company): Promise<(string | undefined)[]> {
  const { coordinator, datasources, routers } = await company.status();
  return [coordinator, ...datasources.map(({ manager }) => manager), ...routers].map(({ version }) => version);
}

export function testUpgrade(version: string, commit: string): void {
  const findSources = (company: Company) => checkOut(company, commit);
  const declare = (get: () => Company): void => {
    test("the release runs", { timeout: 1_200_000 }, async () => {
      const company = get();
      for (const step of ["1.", "2."]) await company.follow("install/postgresql.md", step);
      await company.settled();
      await company.follow("install/postgresql.md", "3.");
      await company.startWriting();
      expect(await listRunningVersions(company)).toEqual(Array(5).fill(version));
      await company.publish();
      await Promise.all(company.hosts.all.map((host) => company.update(host)));
    });

    test("in the wrong order setup leaves the old agent running, and says why", async () => {
      const company = get();
      const { db3 } = company.at;
      await db3.type("apt-get install interrex");
      const refusal = /older than this agent[^]*rex coordinator setup --apply/;
      for (const command of ["rex agent setup --apply", "rex agent --check"])
        expect(await db3.type(`! ${command} 2>&1`)).toMatch(refusal);
      await company.settled();
      expect(await listRunningVersions(company)).toEqual(Array(5).fill(version));
    });

    test("if that agent is restarted all the same, the new console names the cause", async () => {
      const company = get();
      const { db3, mon1 } = company.at;
      await db3.type("systemctl restart interrex-agent");
      await mon1.type("apt-get install interrex interrex-coordinator");
      const cause = /If db3 has been upgraded, that is why/;
      await company.shows(mon1, "rex ls 2>&1", cause);
      expect(await mon1.type("! rex validate 2>&1")).toMatch(cause);
    });

    test("the page's steps replace every process of Interrex, and no server", { timeout: 600_000 }, async () => {
      const company = get();
      const pid = await company.at.db1.type("pgrep -ox postgres");
      const [onCoordinator, onAgents] = [example("upgrade-coordinator"), example("upgrade-agents")];
      await company.losesNothing("upgrade", async () => {
        for (const command of onCoordinator.commands) await company.at.mon1.type(command);
        for (const host of [...onAgents.hosts, "app1" as const])
          for (const command of onAgents.commands) await company.at[host].type(command);
      });
      await company.settled();
      expect(await listRunningVersions(company)).toEqual(Array(5).fill(RELEASE));
      expect(await company.at.db1.type("pgrep -ox postgres")).toBe(pid);
      expect(await company.moves()).toEqual([]);
      expect(await company.at.mon1.type("rex coordinator setup")).not.toContain("restart");
    });

    test("afterwards a crash of the primary is a failover", async () => {
      const company = get();
      await company.losesNothing("failover", async () => {
        await company.at.db1.type("kill -9 $(pgrep -ox postgres)");
        await company.shows(company.at.mon1, "rex operations", /failover automatic succeeded/);
      });
      await company.rex("datasource db1 recover");
      expect((await company.settled()).primary.name).not.toBe("db1");
    });
  };
  onHosts(`an upgrade from the packages of ${version}`, "postgres", declare, { findSources });
}
