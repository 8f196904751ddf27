/** A release whose agents the coordinator refuses is upgraded by the manual while an application writes. Spec: POLL-8 */
import { dirname, join } from "node:path";
import { expect, test } from "vitest";
import { RELEASE } from "#shared/domain/version.ts";
import { checkOutRelease } from "../../support/harness/released-checkout.ts";
import type { Company } from "./company.ts";
import { onHosts } from "./story.ts";
import { expectFailover, listRunningVersions, typeExample } from "./upgrade-packages.ts";

const findSources = ({ hosts }: Company) => checkOutRelease("31e6e0c1", join(dirname(hosts.share), "released"));

function declare(get: () => Company): void {
  test("before the upgrade, that release runs a healthy dataservice", { timeout: 1_200_000 }, async () => {
    const company = get();
    for (const step of ["1.", "2."]) await company.follow("install/postgresql.md", step);
    await company.settled();
    await company.follow("install/postgresql.md", "3.");
    await company.startWriting();
    expect(await listRunningVersions(company)).toEqual(Array(5).fill("0.6.0"));
    await company.publish();
    await Promise.all(company.hosts.all.map((host) => company.update(host)));
  });

  test(
    "its agents are told what to do, and the upgrade in MAINTENANCE restarts no server",
    { timeout: 600_000 },
    async () => {
      const company = get();
      const { db1 } = company.at;
      const pid = await db1.type("pgrep -ox postgres");
      await company.losesNothing("upgrade", async () => {
        await typeExample(company, "upgrade-old-coordinator");
        await company.shows(
          db1,
          "journalctl -u interrex-agent -o cat",
          /protocol: 6 is not supported.*rex agent setup --apply/,
        );
        await typeExample(company, "upgrade-old-agents");
        await typeExample(company, "upgrade-old-policy");
      });
      await company.settled();
      expect(await listRunningVersions(company)).toEqual(Array(5).fill(RELEASE));
      expect(await db1.type("pgrep -ox postgres")).toBe(pid);
      expect(await company.moves()).toEqual([]);
    },
  );

  test("after the upgrade, a crash of the primary causes a failover", () => expectFailover(get()));
}

onHosts("an upgrade from the packages of 0.6.0", "postgres", declare, { findSources });
