/** The pages about hooks and the virtual IP address, typed on hosts with systemd under a writing client. */
import { expect, test } from "vitest";
import type { Machine } from "../../support/harness/hosts/machine.ts";
import { readSectionBlocks } from "../../support/harness/hosts/page.ts";
import { notYet, until } from "../../support/harness/until.ts";
import type { Company } from "./company.ts";
import { onInstalledHosts } from "./story.ts";

const ADDRESS = "10.77.0.100";

/** Each block in one shell: they have variables and here-documents. */
async function paste({ at }: Company, page: string, heading: string): Promise<void> {
  for (const { hosts, commands } of readSectionBlocks(page, heading))
    await Promise.all(hosts.map((host) => at[host].type(["set -e", ...commands].join("\n"))));
}

function holderIn({ at }: Company): Promise<Machine> {
  return until("one holder of the address", { deadlineMs: 60_000, everyMs: 300 }, async () => {
    const holders = [];
    for (const host of [at.db2, at.db3]) if ((await host.type("ip address")).includes(ADDRESS)) holders.push(host);
    return holders[0] && holders.length === 1 ? holders[0] : notYet(`${holders.length} holders`);
  });
}

onInstalledHosts("a virtual address before two connectors, and a hook", (get) => {
  test("hooks and a virtual IP address are set up by the manual's steps", async () => {
    const company = get();
    for (const step of ["1.", "2."]) await company.follow("install/postgresql.md", step);
    await company.settled();
    await company.follow("install/postgresql.md", "3.");
    await company.rex("set policy maintenance");
    await paste(company, "operate/webhooks.md", "Hooks");
    for (const step of ["1.", "2."]) await paste(company, "operate/virtual-ip.md", step);
    await company.rex("set policy automatic");
    await company.settled();
    await company.rex("set durability sync 1");
    await company.shows(company.at.db1, "ls /run", /is-primary/);
    expect(await company.at.db1.type("rex agent --check")).toMatch(/^ok +hooks.on_role_change/m);
    await holderIn(company);
    await company.startWriting(ADDRESS);
  }, 900_000);

  test("the virtual address leaves a host whose agent stops, and does not move back when the agent starts again", async () => {
    const company = get();
    const holder = await holderIn(company);
    await company.losesNothing("the holder's agent stops", () => holder.type("systemctl stop interrex-agent"));
    await holder.type("systemctl start interrex-agent");
    await company.settled();
    expect((await holderIn(company)).name).not.toBe(holder.name);
  });

  test("the virtual address leaves a host that loses power", async () => {
    const company = get();
    const holder = await holderIn(company);
    await company.losesNothing("the holder is powered off", () => holder.powerOff());
    await holder.powerOn();
    await company.shows(holder, "journalctl -b -u interrex-agent -o cat", /the hook has run.*replica/i);
    await company.settled();
    expect((await holderIn(company)).name).not.toBe(holder.name);
  });

  test("keepalived's virtual IP address stays on the same host in a database failover, and the hook scripts mark only the new primary's host", async () => {
    const company = get();
    const [holder, { primary }] = [await holderIn(company), await company.settled()];
    await company.losesNothing("the primary's server is killed", async () => {
      await primary.type("kill -9 $(head -1 /var/lib/postgresql/17/main/postmaster.pid)");
      await company.shows(company.at.mon1, "rex operations", /failover automatic succeeded/);
    });
    expect((await holderIn(company)).name).toBe(holder.name);
    const successor = (await company.status()).primary;
    for (const host of [company.at.db1, company.at.db2, company.at.db3])
      await company.shows(host, `test ${host.name === successor ? "" : "!"} -e /run/is-primary`, /^$/);
  });
});
