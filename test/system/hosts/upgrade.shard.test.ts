/** Release 2, installed by npm and by its own manual on servers that replicate, becomes today's packages while an application writes. */
import { execFile } from "node:child_process";
import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { promisify } from "node:util";
import { expect, test } from "vitest";
import { ROOT } from "../../support/harness/hosts/page.ts";
import { replicateByHand } from "./servers.ts";
import { onHosts } from "./story.ts";

const RELEASE = "0a3fd28";
const URL = "http://10.77.0.10:8787";
const INSTALL = `git -C "$0" archive ${RELEASE} | tar -x; npm ci --prefer-offline; npm pack; npm install -g --prefer-offline --prefix ../npm ./interrex-*.tgz`;

onHosts("an upgrade from npm to the packages", "postgres", (get) => {
  test("before the upgrade, version 0.2 installed from npm runs a dataservice, and a switch loses no write", async () => {
    const company = get();
    const { mon1, db1, db2, db3, app1 } = company.at;
    const source = join(company.hosts.share, "source");
    mkdirSync(source);
    await promisify(execFile)("bash", ["-ec", INSTALL, ROOT], { cwd: source, timeout: 600_000 });
    await Promise.all(
      company.hosts.all.map((host) => host.type("apt-get install nodejs; cp -a /share/npm/* /usr/local/")),
    );
    await replicateByHand(company);
    await mon1.type(`rex coordinator setup --host 10.77.0.10 --port 8787 --apply; mkdir -p .config
      printf 'url = "${URL}"\\nservice = "alpha"\\ntoken_file = "/var/lib/interrex-coordinator/secrets.json"\\n' > .config/rex.toml`);
    const tokens = (await company.rex("create alpha --members db1,db2,db3 --primary db1 --routers app1")).split("\n");
    for (const host of [db1, db2, db3, app1]) {
      if (host !== app1)
        await host.type(
          `runuser -u postgres -- sh -c "umask 077; echo '*:*:*:replicator:secret' >> ~postgres/.pgpass"`,
        );
      await host.type(
        "umask 077; cat > token",
        tokens.find((line) => line.includes(` ${host.name} `)),
      );
      const more = host === app1 ? "--connector-port 6432" : "";
      await host.type(
        `rex agent setup --dataservice alpha --host ${host.name} --coordinator ${URL} --token-file token ${more} --apply`,
      );
    }
    await company.settled();
    await company.shows(db1, "cat /etc/postgresql/17/main/start.conf", /^disabled/m);
    await company.startWriting();
    await company.losesNothing("switch under release 2", () => company.rex("switch to db2"));
    expect(await db1.type("rex --version")).toBe("0.2.0\n");
  }, 1_200_000);

  test("the manual's steps replace an npm installation by system packages without restarting the primary's server or losing a write", async () => {
    const company = get();
    const { primary } = await company.settled();
    const pid = await primary.type("pgrep -ox postgres");
    await company.losesNothing("upgrade from npm", () =>
      company.follow("operate/upgrades.md", "From npm", { oneByOne: true }),
    );
    expect((await company.settled()).primary.name).toBe(primary.name);
    expect(await primary.type("pgrep -ox postgres")).toBe(pid);
    for (const host of company.hosts.all) expect(await host.type("command -v rex")).toBe("/usr/bin/rex\n");
  }, 600_000);

  test("after the upgrade, a reboot of the primary's host causes a switch", async () => {
    const company = get();
    const [{ primary }, before] = [await company.settled(), await company.moves()];
    await company.losesNothing("reboot after the upgrade", () => primary.reboot());
    await company.settled();
    expect(await company.moves()).toEqual([...before, "switch succeeded"]);
  });
});
