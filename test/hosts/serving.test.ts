import { expect, test } from "vitest";
import { replicateByHand } from "./servers.ts";
import { onHosts } from "./story.ts";

onHosts("PostgreSQL servers that serve already", "postgres", (get) => {
  // Spec: FOUND-9, FOUND-11
  test("are taken over by the same commands, and nothing is copied or restarted", async () => {
    const company = get();
    const members = [company.at.db1, company.at.db2, company.at.db3];
    const pids = () => Promise.all(members.map((host) => host.type("pgrep -ox postgres")));
    await replicateByHand(company);
    const before = await pids();
    await company.follow("install/postgresql.md", "1.");
    expect(await company.follow("install/postgresql.md", "2.")).not.toContain("copy the primary");
    await company.settled();
    expect(await pids()).toEqual(before);
    for (const host of members) await company.shows(host, "rex agent --check", /^ok +lease firewall: table inet/m);
    await company.startWriting();
  }, 900_000);

  test("a primary that has written alone is rewound", async () => {
    const company = get();
    const { db1 } = company.at;
    await db1.type(`nft 'add table inet cut; add chain inet cut out { type filter hook output priority 0; }; add rule inet cut out oifname eth0 drop'
      cd /; runuser -u postgres -- psql -c 'CREATE TABLE alone ()'`);
    await db1.powerOff();
    await company.shows(company.at.mon1, "rex ls", /FAILED-OVER-TO/);
    await db1.powerOn();
    await company.shows(company.at.mon1, "rex members", /db1\(ONLINE/);
    expect(await company.rex("datasource db1 recover")).toContain("REBUILDING");
    await company.losesNothing("switch to the rewound member", () => company.rex("switch to db1"));
    await company.settled();
    expect(await db1.type("ls /var/lib/postgresql/17")).toBe("main\n");
  });
});
