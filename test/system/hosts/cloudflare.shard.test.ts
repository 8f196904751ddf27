/** docs/install/cloudflare.md, from a fresh checkout to the removal: two members, `wrangler dev`, and nothing else. */
import { afterAll, beforeAll, beforeEach, describe, expect, test } from "vitest";
import { MAX_EXTRA_MS } from "#shared/core/member/long-promises.ts";
import { DEFAULT_SETTINGS } from "#shared/domain/settings.ts";
import { whyNoHosts } from "../../support/harness/hosts/hosts.ts";
import { readSectionBlocks } from "../../support/harness/hosts/page.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { Company } from "./company.ts";
import { Desk, DESK_ADDRESS } from "./desk.ts";

const PAGE = "install/cloudflare.md";
const POLL_LIMITS = { deadlineMs: 120_000, everyMs: 300 };
const INSERT = `PGPASSWORD=secret psql -h 127.0.0.1 -p 6432 -U app app -c 'CREATE TABLE IF NOT EXISTS u (); INSERT INTO u DEFAULT VALUES'`;

/** All that is typed otherwise than the page has it, because it needs an account. */
const WITHOUT_ACCOUNT: [RegExp, string][] = [
  [/^npm run deploy$/, "$& -- --dry-run"],
  [/^npx wrangler delete/, "$& --dry-run"],
  [/https:\/\/interrex\.example\.workers\.dev/, `http://${DESK_ADDRESS}:8787`],
];

class TwoMembers extends Company {
  readonly desk = new Desk(this.hosts);

  constructor() {
    super("postgres", { only: ["db1", "db2"] });
    this.application = "db2";
  }

  /** Types a section of the page, on one host after the other. */
  async typePage(heading: string, between = async (): Promise<void> => {}): Promise<string> {
    let output = "";
    for (const [index, { hosts, commands }] of readSectionBlocks(PAGE, heading).entries()) {
      if (index > 0) await between();
      for (const host of hosts)
        for (const command of commands) {
          const line = WITHOUT_ACCOUNT.reduce((text, [from, to]) => text.replace(from, to), command);
          const said = await this.#type(host, line);
          if (line.startsWith("rex create")) this.lines = said;
          output += said;
        }
    }
    return output;
  }

  async #type(host: string, line: string): Promise<string> {
    const machine = this.hosts.all.find(({ name }) => name === host);
    if (!machine) return this.desk.type(line);
    if (!line.includes("rex coordinator check")) return machine.type(line, this.findJoinLine(host));
    // Whether the latencies fit depends on how busy this machine is.
    return (await machine.run(line, await this.desk.type("printenv REX_TOKEN"))).output;
  }

  startCoordinator(): Promise<void> {
    return this.desk.serve(readSectionBlocks(PAGE, "Try it")[0]?.commands[0] ?? "");
  }

  override rex(words: string): Promise<string> {
    return this.desk.type(`rex ${words}`);
  }

  override evidence(): Promise<string> {
    return this.rex("-e 'ls; operations' 2>&1").catch(String);
  }

  async untilPrimary(name: string): Promise<void> {
    await until(`${name} is the primary`, POLL_LIMITS, async () => {
      const { primary, operation } = await this.status();
      return (primary === name && !operation) || notYet(`it is ${primary}`);
    });
  }

  /** db1 is the primary again, as after the page's first failover. */
  async restore(): Promise<void> {
    await this.rex("datasource db1 recover");
    await this.settled();
    await this.rex("switch to db1");
    await this.settled();
  }
}

describe("two members, with the coordinator on wrangler dev", { timeout: 900_000 }, () => {
  let two: TwoMembers;

  beforeEach(({ onTestFailed }) =>
    onTestFailed(async () => void process.stdout.write(`${await two.evidence()}\n${await two.journals()}`)),
  );

  beforeAll(async () => {
    const why = whyNoHosts();
    if (why !== null) throw new Error(`no test hosts: ${why}`);
    two = new TwoMembers();
    await Promise.all([two.desk.checkOut(), two.powerOn()]);
  }, 1_200_000);

  afterAll(async () => {
    await two?.desk.stopServing();
    await two?.remove();
  });

  test("are installed as the page says", async () => {
    await two.desk.type("npm ci");
    await two.desk.type(
      "printf 'ADMIN_TOKEN=%s\\nSECRET=%s\\n' $(openssl rand -hex 32) $(openssl rand -hex 32) > ~/interrex.env",
    );
    expect(await two.typePage("1.")).toMatch(/env\.COORDINATOR[^]*--dry-run: exiting/);
    await two.startCoordinator();
    await two.typePage("2.");
    const said = await two.typePage("3.");
    expect(said).not.toContain("Left to you");
    expect(said).toMatch(/From this host the coordinator (fits|does NOT fit)/);
    expect((await two.settled()).primary.name).toBe("db1");
    expect(await two.typePage("4.")).toContain(two.at.db1.address);
    await two.startWriting();
  });

  test("fail over when the server is killed, and have the former primary back", async () => {
    await two.losesNothing("two members, kill -9, recover, switch", () =>
      two.typePage("5.", async () => {
        await two.untilPrimary("db2");
        await two.losesNothing("two members, alone", async () => {});
      }),
    );
    expect((await two.settled()).primary.name).toBe("db1");
    expect(await two.moves()).toEqual(["failover succeeded", "switch succeeded"]);
  });

  test("fail over when the primary's host is lost", async () => {
    await two.losesNothing("two members, power off", async () => {
      await two.at.db1.powerOff();
      await two.untilPrimary("db2");
    });
    await two.at.db1.powerOn();
    await until("db1 reports", POLL_LIMITS, async () => {
      const members = await two.rex("members");
      return members.includes("db1(ONLINE") || notYet(members);
    });
    await two.losesNothing("two members, recover and switch", () => two.restore());
    expect((await two.settled()).primary.name).toBe("db1");
  });

  test("without `degrade`, commits wait after a failover until the former primary is back", async () => {
    await two.rex("set durability sync 1 block");
    await two.losesNothing("two members, kill -9 with block", async () => {
      await two.at.db1.type("kill -9 $(head -1 /var/lib/postgresql/17/main/postmaster.pid)");
      await two.untilPrimary("db2");
      const waiting = `SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND usename = 'app'`;
      await two.shows(two.at.db2, `cd /; runuser -u postgres -- psql -Atc "${waiting}"`, /^1$/m);
      await two.restore();
    });
    expect((await two.settled()).primary.name).toBe("db1");
    await two.rex("set durability sync 1 degrade");
  });

  test("write on while the coordinator is away for an upgrade, and stop when the replica is cut off too", async () => {
    const before = await two.moves();
    const { db1, db2 } = two.at;
    await two.typePage("Upgrade");
    const pid = await db1.type("pgrep -ox postgres");
    await two.losesNothing("two members, coordinator away for two leases", async () => {
      await two.desk.stopServing();
      await db2.type(`while ((SECONDS <= ${(2 * DEFAULT_SETTINGS.ttlMs) / 1_000})); do ${INSERT}; sleep 0.5; done`);
    });
    expect(await db1.type("pgrep -ox postgres")).toBe(pid);

    const repair = two.hosts.network.drop([db2], [db1]);
    await two.shows(db1, `! kill -0 ${pid}`, /No such process/, MAX_EXTRA_MS + POLL_LIMITS.deadlineMs);
    repair();
    await two.startCoordinator();
    await two.losesNothing("two members, coordinator back", () => two.untilPrimary("db1"));
    await two.settled();
    expect(await two.moves()).toEqual(before);
  });

  test("are plain servers after the removal", async () => {
    await two.typePage("Remove it");
    await two.desk.stopServing();
    expect(await two.at.db1.type(INSERT.replace("6432", "5432"))).toContain("INSERT 0 1");
  });
});
