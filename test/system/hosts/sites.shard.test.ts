/** The pages about sites and disaster recovery, typed on hosts with systemd under a writing client. */
import { expect, test } from "vitest";
import type { Machine } from "../../support/harness/hosts/machine.ts";
import type { Company } from "./company.ts";
import { onInstalledHosts } from "./story.ts";

const INSTALL = "install/postgresql.md";
const PAGE = "operate/disaster-recovery.md";

const powerOff = (...hosts: Machine[]) => Promise.all(hosts.map((host) => host.powerOff()));

async function loseEast(company: Company): Promise<void> {
  // A member that has just returned is elected only when the primary has heard of it.
  await company.shows(company.at.mon1, "rex why --json | cat", /^(?![^]*not-in-electorate)[^]*db4/);
  await powerOff(company.at.db1, company.at.db2);
  await company.shows(company.at.mon1, "rex ls", /failover to site west/);
}

async function bringEastBack(company: Company): Promise<void> {
  const { db1, db2, mon1 } = company.at;
  await Promise.all([db1.powerOn(), db2.powerOn()]);
  await company.shows(mon1, "rex members", /db1\(ONLINE[^]*db2\(ONLINE/);
  await company.follow(PAGE, "The site is back");
  expect([db1.name, db2.name]).toContain((await company.settled()).primary.name);
}

onInstalledHosts(
  "two sites",
  (get) => {
    test("two sites are set up by the manual's steps, and `validate` passes", async () => {
      const company = get();
      for (const step of ["1.", "2."]) await company.follow(INSTALL, step);
      await company.settled();
      await company.follow(INSTALL, "3.");
      await company.follow("operate/sites.md", "Name");
      await company.followOnFourth(INSTALL);
      await company.settled();
      await company.follow("operate/sites.md", "Where commits");
      await company.settled();
      expect(await company.rex("validate")).not.toContain("site");
      // The image's dpkg syncs nothing.
      await Promise.all(company.hosts.all.map((host) => host.type("sync -f /")));
      await company.startWriting();
    }, 900_000);

    test("when the active site is powered off, the manual's steps fail over and later bring it back, and no write is lost", async () => {
      const company = get();
      await company.losesNothing("east is lost", async () => {
        await loseEast(company);
        expect(await company.follow(PAGE, "The active site")).toContain("CAN NO LONGER COMMIT: ITS");
      });
      await company.losesNothing("east is back", () => bringEastBack(company));
    });

    test("when the passive site is powered off, the manual's steps keep the active site writing, and no write is lost", async () => {
      const company = get();
      const { db3, db4, mon1 } = company.at;
      await company.losesNothing("west is lost", async () => {
        await powerOff(db3, db4);
        await company.shows(mon1, "rex ls", /set sync_site local/);
        await company.follow(PAGE, "The passive site");
      });
      await Promise.all([db3.powerOn(), db4.powerOn()]);
      await company.settled();
      expect(await company.rex("site ls")).toMatch(/^east\(ACTIVE/);
    });

    test("if commits wait only for replicas in their own site (sync_site local), a failover to the other site is first refused: writes may be lost", async () => {
      const company = get();
      await loseEast(company);
      await expect(company.follow(PAGE, "The active site")).rejects.toThrow(/acknowledged writes may be lost/);
      await company.follow(PAGE, "If writes may be lost");
      company.forgetRows();
      await company.losesNothing("east is back", () => bringEastBack(company));
    });

    test("when the coordinator is lost with the active site, the manual's steps let the standby take over, and no write is lost", async () => {
      const company = get();
      const { mon1, mon2, db1, db2 } = company.at;
      await company.rex("set sync_site remote");
      await mon2.type("apt-get install ./interrex*.deb");
      await mon2.type(
        "rex coordinator setup --standby - --site west --apply",
        await mon1.type("rex coordinator backup - 2>/dev/null"),
      );
      await company.shows(mon1, "rex ls", /STANDBY.*ONLINE/);
      await company.settled();
      await company.losesNothing("east and the coordinator are lost", async () => {
        await powerOff(mon1, db1, db2);
        await company.shows(mon2, "rex ls", /takeover --force/);
        expect(await company.follow(PAGE, "The coordinator is lost")).toContain("WITHOUT PROOF");
      });
    });
  },
  { hasStandby: true, hasFourth: true },
);
