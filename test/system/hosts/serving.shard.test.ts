import { expect, test } from "vitest";
import type { Engine } from "./company.ts";
import { replicateByHand } from "./servers.ts";
import { onHosts, onInstalledHosts } from "./story.ts";
import { TUNED } from "./tuned.ts";

onInstalledHosts("PostgreSQL servers that serve already", (get) => {
  // Spec: FOUND-9, FOUND-11
  test("servers that already replicate are taken over by the same commands, and nothing is copied or restarted", async () => {
    const company = get();
    const members = [company.at.db1, company.at.db2, company.at.db3];
    const pids = () => Promise.all(members.map((host) => host.type("pgrep -ox postgres")));
    await replicateByHand(company);
    const before = await pids();
    await company.follow("install/postgresql.md", "1.");
    expect(await company.follow("install/postgresql.md", "2.")).not.toContain("copy the primary");
    await company.at.db1.type("rex agent setup --rebuild rewind --apply");
    await company.settled();
    expect(await pids()).toEqual(before);
    for (const host of members) await company.shows(host, "rex agent --check", /^ok +lease firewall: table inet/m);
    await company.startWriting();
  }, 900_000);

  test("a former primary with unreplicated writes is rewound", async () => {
    const company = get();
    const { db1 } = company.at;
    // Otherwise the write below would wait for a replica.
    await company.rex("set durability async");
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

for (const [engine, { page, packages, tune, persist, session, expected, lacking, remedy }] of Object.entries(TUNED))
  onHosts(`a tuned primary of ${engine}`, engine as Engine, (get) => {
    // Spec: PEER-6
    test("joining hosts get the primary's server configuration, so that an application's session behaves the same after a switch", async () => {
      const company = get();
      const { db1, db2, db3, app1 } = company.at;
      const setup = "rex agent setup --join";
      await Promise.all([
        db1.type(tune),
        ...[db2, db3].map((host) => host.type(`apt-get install ./interrex_*.deb ${packages}`)),
        company.follow("install/postgresql.md", "1."),
      ]);
      await db1.type(`apt-get install ./interrex_*.deb < /dev/null; ${setup} --apply`, company.findJoinLine("db1"));
      for (const host of [db2, db3]) {
        const { status, output } = await host.run(`${setup} --apply`, company.findJoinLine(host.name));
        expect({ status, output }).toMatchObject({ status: 1, output: expect.stringMatching(lacking) });
        expect(await host.type("find /var/lib -maxdepth 3 -name '*.unused-*'")).toBe("");
        await host.type(remedy(output));
      }
      expect(await db2.type(setup, company.findJoinLine("db2"))).toContain("max_connections = 200");
      expect(await company.follow(page, "2.")).not.toContain("Left to you");
      await db1.type(persist);
      await company.settled();
      const before = await app1.type(session("10.77.0.11", "direct"));
      expect(before).toMatch(expected);
      await company.startWriting();
      for (const { name } of [db2, db3]) {
        await company.losesNothing(`switch to ${name}`, () => company.rex(`switch to ${name}`));
        expect(await app1.type(session("127.0.0.1", "connector"))).toBe(before);
        await company.settled();
      }
      await company.rex("validate");
    }, 900_000);
  });
