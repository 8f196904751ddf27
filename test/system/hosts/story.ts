/** From five bare hosts to the tools of the distribution, by the commands of an engine's installation page. */
import { execFile } from "node:child_process";
import { join } from "node:path";
import { promisify } from "node:util";
import { afterAll, beforeAll, beforeEach, describe, expect, test } from "vitest";
import { DEFAULT_SETTINGS } from "#shared/domain/settings.ts";
import { type HostOptions, whyNoHosts } from "../../support/harness/hosts/hosts.ts";
import { Company, type Engine } from "./company.ts";
import { ROOT } from "../../support/harness/hosts/page.ts";

const ENGINES = {
  postgres: { page: "install/postgresql.md", service: "postgresql", package: "postgresql-17", program: "postgres" },
  mariadb: {
    page: "install/mysql.md",
    service: "mariadb",
    package: "mariadb-server mariadb-server-core",
    program: "mariadbd",
  },
};

interface Start extends HostOptions {
  /** Returns the checkout from which the first packages are built. */
  findSources?: (company: Company) => Promise<string>;
  /** Whether the hosts already have the packages of Interrex and PostgreSQL. */
  isPreinstalled?: boolean;
}

/** Declares tests that share five hosts. Once the dataservice does not settle, the others are skipped. */
export function onHosts(
  title: string,
  engine: Engine,
  declare: (company: () => Company) => void,
  { findSources, isPreinstalled = false, ...options }: Start = {},
): void {
  const why = whyNoHosts();
  describe.skipIf(why !== null)(`${title}${why === null ? "" : ` (no test hosts: ${why})`}`, () => {
    let company: Company;
    let hasFailed = false;
    beforeAll(async () => {
      // In a process of its own, so that this one keeps answering.
      const image = [join(ROOT, "scripts/run.mjs"), join(ROOT, "test/support/harness/hosts/make-image.ts")];
      await promisify(execFile)(process.execPath, image, { maxBuffer: 2 ** 26 });
      company = new Company(engine, options);
      if (isPreinstalled) await company.preinstall();
      await company.powerOn(await findSources?.(company));
    }, 1_200_000);
    afterAll(() => company?.remove());
    beforeEach(({ skip, onTestFailed }) => {
      skip(hasFailed, "an earlier step has failed");
      onTestFailed(async () => {
        process.stdout.write(`${await company.evidence()}\n${await company.journals()}`);
        hasFailed =
          !company.isInstalled ||
          (await company.settled().then(
            () => false,
            () => true,
          ));
      });
    });
    declare(() => company);
  });
}

/** Like `onHosts`, for tests that are not about the installation of PostgreSQL's and Interrex's packages. */
export function onInstalledHosts(
  title: string,
  declare: (company: () => Company) => void,
  options: HostOptions = {},
): void {
  onHosts(title, "postgres", declare, { ...options, isPreinstalled: true });
}

export function story(engine: keyof typeof ENGINES, more: (company: () => Company) => void): void {
  const { page, service, program, package: packages } = ENGINES[engine];
  const exe = `readlink /proc/$(pgrep -ox ${program})/exe`;
  onHosts(`${engine} on Debian 13`, engine, (get) => {
    // Spec: FOUND-11
    test("a dataservice is installed with three commands on the coordinator's host, and two on every other host", async () => {
      const company = get();
      await company.follow("install/postgresql.md", "1.");
      const said = await company.follow(page, "2.");
      expect(said).not.toContain("Left to you");
      expect(
        Object.entries(company.typed)
          .map(([host, { length }]) => `${host} ${length}`)
          .toSorted(),
      ).toEqual(["app1 2", "db1 2", "db2 2", "db3 2", "mon1 3"]);
      expect((await company.settled()).primary.name).toBe("db1");
      for (const host of [company.at.db1, company.at.db2, company.at.db3]) {
        await company.shows(host, "rex agent setup", /Everything is as it should be|nothing else to do/);
        expect(await host.type("rex agent --check")).toMatch(/^ok +lease firewall: table inet/m);
      }
      await company.follow(page, "3.");
      await company.startWriting();
      expect(await company.rex("validate")).not.toMatch(/plain http/i);
    }, 900_000);

    test("killing the primary's server causes a failover without a lost write, and the manual's steps make the old primary the primary again", async () => {
      const company = get();
      const between = () => company.shows(company.at.mon1, "rex operations", /failover automatic succeeded/);
      await company.losesNothing("kill -9, recover, switch", () => company.follow(page, "4.", { between }));
      expect((await company.settled()).primary.name).toBe("db1");
      expect(await company.moves()).toEqual(["failover succeeded", "switch succeeded"]);
      expect(await company.at.db1.type("systemctl is-system-running")).toBe("running\n");
      expect(await company.at.mon1.type("journalctl -u interrex-coordinator -o cat")).toMatch(
        /replaced db1 as the primary/,
      );
    });

    // Spec: SERVICE-1, SERVICE-2
    test("rebooting the primary's host causes a switch, and the member rejoins automatically", async () => {
      const company = get();
      await company.losesNothing("switch", () => company.rex("switch"));
      const [{ primary }, before] = [await company.settled(), await company.moves()];
      await company.losesNothing("reboot", () => primary.reboot());
      expect((await company.settled()).primary.name).not.toBe(primary.name);
      expect(await company.moves()).toEqual([...before, "switch succeeded"]);
      expect(await primary.type("systemctl is-system-running")).toBe("running\n");
      expect(await primary.type("rex agent --check")).toMatch(/^ok +lease firewall: table inet/m);
    });

    // Spec: SERVICE-3
    test("systemctl can restart, stop and start the database server, and restarting the primary causes a switch first", async () => {
      const company = get();
      const [{ primary }, before] = [await company.settled(), await company.moves()];
      const pid = await primary.type(`pgrep -ox ${program}`);
      await company.losesNothing("systemctl restart", () => primary.type(`systemctl restart ${service}`));
      await company.shows(primary, `pgrep -ox ${program}`, new RegExp(`^(?!${pid})`));
      await company.settled();
      await company.losesNothing("systemctl stop on a replica", () => primary.type(`systemctl stop ${service}`));
      await company.shows(company.at.mon1, "rex ls", /has stopped the server's service/);
      await company.shows(primary, `! pgrep -x ${program}`, /^$/);
      await primary.type(`systemctl start ${service}`);
      await company.settled();
      expect(await company.moves()).toEqual([...before, "switch succeeded"]);
    });

    test("reinstalling the server's package on the primary causes a switch, loses no write, and leaves the new binary running", async () => {
      const company = get();
      const [{ primary }, before] = [await company.settled(), await company.moves()];
      await company.losesNothing("package upgrade", () => primary.type(`apt-get install --reinstall ${packages}`));
      await company.settled();
      expect(await primary.type(exe)).not.toContain("deleted");
      expect(await company.moves()).toEqual([...before, "switch succeeded"]);
    });

    test("a server whose binary was replaced is reported as needing a restart", async () => {
      const company = get();
      const { replica } = await company.settled();
      await replica.type(`p=$(${exe}); cp -p $p $p.new; mv $p.new $p`);
      await company.shows(company.at.mon1, "rex ls", /still runs the old binary after a package update/);
      await company.rex("restart --rolling --pending");
      await company.settled();
      expect(await replica.type(exe)).not.toContain("deleted");
    });

    // Spec: LEASE-11
    test("an upgrade of Interrex on the primary's host restarts the agent, but not the database server, and causes no switch", async () => {
      const company = get();
      const { primary } = await company.settled();
      const pid = await primary.type(`pgrep -ox ${program}`);
      const before = await company.moves();
      // The restart outlasts an ordinary lease.
      const dropIns = "/run/systemd/system/interrex-agent.service.d";
      const seconds = Math.ceil(DEFAULT_SETTINGS.ttlMs / 1_000) + 2;
      await primary.type(
        `mkdir ${dropIns}; printf '[Service]\\nExecStartPre=sleep ${seconds}\\n' > ${dropIns}/slow.conf`,
      );
      await company.publish();
      await company.update(primary);
      await company.losesNothing("upgrade of Interrex", async () => {
        await primary.type("apt-get install interrex");
        expect(await primary.type("rex --version")).toContain(`-${company.revision} for `);
        expect(await primary.type("rex agent setup --apply")).toContain("restart interrex-agent.service");
      });
      await primary.type(`rm -r ${dropIns}; systemctl daemon-reload`);
      await company.settled();
      expect(await company.moves()).toEqual(before);
      expect(await primary.type(`pgrep -ox ${program}`)).toBe(pid);
      expect(await primary.type(`cat /proc/${pid.trim()}/cgroup`)).toContain(service);
      expect(await primary.type("journalctl -u interrex-agent -n 30 -o cat")).not.toMatch(
        new RegExp(`\\(${program}\\)|^\\{`, "m"),
      );
    });

    test("`rex agent setup --join` refuses credentials that were issued for another host, and keeps this host's token", async () => {
      const { at, lines } = get();
      const token = await at.db3.type("cat /etc/interrex/token");
      const { status, output } = await at.db3.run("rex agent setup --join --host db2 --apply", lines);
      expect({ status, output }).toMatchObject({ status: 1, output: expect.stringContaining("the line is for db2") });
      expect(await at.db3.type("cat /etc/interrex/token")).toBe(token);
      const unused = await at.mon1.type("rex token create agent --host db2 --join");
      const second = await at.mon1.run("rex agent setup --join --host db2 --apply", unused);
      expect(second).toMatchObject({
        status: 1,
        output: expect.stringContaining("db2, which is the host at 10.77.0.12"),
      });
    });

    more(get);

    test("a primary whose host has lost its power is recovered", async () => {
      const company = get();
      await company.rex("set durability sync 1");
      const { primary } = await company.settled();
      await company.losesNothing("power off, with sync 1", async () => {
        await primary.powerOff();
        await company.shows(company.at.mon1, "rex ls", /FAILED-OVER-TO/);
      });
      await primary.powerOn();
      await company.shows(company.at.mon1, `rex members`, new RegExp(`${primary.name}\\(ONLINE`));
      await company.rex(`datasource ${primary.name} recover`);
      expect((await company.settled()).primary.name).not.toBe(primary.name);
    });

    test("after Interrex is removed, the server returns to its package's control", async () => {
      const company = get();
      const { replica } = await company.settled();
      expect(await replica.type("rex agent remove --apply")).not.toMatch(/[0-9a-f]{32}/);
      await replica.type(`apt-get remove interrex; systemctl restart ${service}`);
      await company.shows(replica, `cat /proc/$(pgrep -ox ${program})/cgroup`, new RegExp(service));
      expect(await replica.type("find /etc/systemd/system -name '*interrex*'")).toBe("");
    });
  });
}
