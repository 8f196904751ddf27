/** Repairs of MariaDB and MySQL that fail at one of their steps, and crashes after which a repair used to fail. */
import assert from "node:assert/strict";
import { chmodSync, mkdirSync, readdirSync, readFileSync, rmSync, statfsSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { signal, readProcessTitle } from "../../../../agent/os/processes.ts";
import { MARIADB, REPLICATOR } from "../../../support/harness/mariadb.ts";
import { moveToDisk, run } from "../../../support/servers/disks.ts";
import { type Case, type Fault, Finding } from "../case.ts";
import type { Testbed } from "../testbed.ts";

const BOTH = ["mariadb", "mysql"] as const;
const QUICKLY = { everyMs: 5 };
const FAILED = /recovery-failed|needs-provision/;
/** A repair that waits for longer than this waits for what cannot come. */
const GIVE_UP_MS = 90_000;

/** A diverged replica, whose `recover` is about to fail. */
class Repair {
  readonly testbed: Testbed;
  readonly member: string;
  readonly primary: string;
  readonly #home: string;
  readonly #before: string[];
  /** It is in the errant transaction, and in a file of the member's own. */
  readonly #mark = `only-here-${Date.now()}`;

  private constructor(testbed: Testbed, member: string, primary: string) {
    this.testbed = testbed;
    this.member = member;
    this.primary = primary;
    this.#home = dirname(testbed.cluster.member(member).dataDirectory);
    this.#before = readdirSync(this.#home);
  }

  static async prepare(testbed: Testbed): Promise<Repair> {
    const { primary, replica } = await testbed.roles();
    const repair = new Repair(testbed, replica, primary);
    const insert = `INSERT INTO items VALUES (-1, '${repair.#mark}')`;
    writeFileSync(join(repair.#home, "data", "own.pem"), repair.#mark);
    if (testbed.engine === "mariadb") await testbed.sql(replica, insert);
    else await testbed.sql(replica, "SET GLOBAL super_read_only = 0", insert, "SET GLOBAL super_read_only = 1");
    await untilProblem(testbed, replica, "errant-transactions");
    return repair;
  }

  /** Types `recover`, calls `interrupt` meanwhile, and waits for the end of both. */
  async recover(interrupt: () => Promise<unknown> = async () => {}): Promise<void> {
    const beganMs = performance.now();
    await Promise.all([this.testbed.rex(`datasource ${this.member} recover`), interrupt()]);
    if (performance.now() - beganMs > GIVE_UP_MS) throw new Finding("the repair has waited for what could not come");
  }

  /** Holds the copy up until the result is called. */
  async holdCopy(): Promise<() => Promise<void>> {
    if (this.testbed.engine === "mariadb") {
      const pid = await this.tool(/--backup|mbstream/);
      signal(pid, "SIGSTOP");
      return async () => signal(pid, "SIGCONT");
    }
    const setBandwidth = (mib: number) => this.testbed.sql(this.member, `SET GLOBAL clone_max_data_bandwidth = ${mib}`);
    await setBandwidth(1);
    await this.cloneSession();
    return () => setBandwidth(0).then(noop, noop);
  }

  /** The process of a tool that works in this member's copy. */
  tool(title: RegExp): Promise<number> {
    const isTool = (text: string): boolean => text.includes(`${this.#home}/data.clone-`) && title.test(text);
    const find = () =>
      readdirSync("/proc")
        .map(Number)
        .find((pid) => pid > 0 && isTool(readProcessTitle(pid)));
    return this.testbed.waitFor(`a tool ${title}`, find, QUICKLY);
  }

  cloneSession(): Promise<unknown> {
    const sql = "SELECT id AS id FROM information_schema.processlist WHERE info LIKE 'CLONE%'";
    const find = async () => (await this.testbed.sql(this.member, sql))[0]?.["id"];
    return this.testbed.waitFor("the session of the clone", find, { everyMs: 50 });
  }

  /** Waits until a server is starting in the copy, which has taken the place of the data directory. */
  async untilSwapped(): Promise<void> {
    const { cluster } = this.testbed;
    await this.testbed.waitFor("the swap", () => this.#saved().length > 0, QUICKLY);
    await this.testbed.waitFor("the start", () => cluster.host(this.member).servers.length > 0, QUICKLY);
  }

  async restartAgent(): Promise<void> {
    const host = this.testbed.cluster.host(this.member);
    host.killAgent();
    await this.testbed.waitFor("the end of the agent", () => !host.isAgentRunning, QUICKLY);
    await host.startAgent();
  }

  /** Whatever has failed, the member must keep its errant transaction and its own files, and no half of a copy. */
  fault(fault: Fault): Fault {
    const hasMark = (path: string): boolean => readFileSync(path).includes(this.#mark);
    const verify = (): void => {
      const logs = this.#saved().flatMap((directory) =>
        readdirSync(directory).flatMap((name) => (/^binlog\.\d+$/.test(name) ? [join(directory, name)] : [])),
      );
      assert(logs.some(hasMark), "the errant transaction is not saved");
      assert(hasMark(join(this.#home, "data", "own.pem")), "the member's own file is lost");
      assert(!readdirSync(this.#home).some((name) => name.startsWith("data.clone-")), "a partial copy is left");
    };
    return { mayLose: true, verify, ...fault };
  }

  #saved(): string[] {
    const isSaved = (name: string): boolean => /^data\.(?:diverged|replaced)-/.test(name);
    const names = readdirSync(this.#home).filter((name) => isSaved(name) && !this.#before.includes(name));
    return names.map((name) => join(this.#home, name));
  }
}

function noop(): void {}

function untilProblem(testbed: Testbed, member: string, code: string): Promise<unknown> {
  return testbed.waitForStatus(`${code} of ${member}`, ({ problems }) =>
    problems.some((problem) => problem.member === member && problem.code === code),
  );
}

/** `fail` makes the first `recover` of a diverged replica fail. */
function failing(name: string, fail: (repair: Repair) => Promise<Fault>, more: Partial<Case> = {}): Case {
  const inject = async (testbed: Testbed): Promise<Fault> => {
    const repair = await Repair.prepare(testbed);
    return repair.fault(await fail(repair));
  };
  return { name: `repair/${name}`, engines: BOTH, inject, ...more };
}

async function killCopy(repair: Repair): Promise<Fault> {
  const { testbed, member } = repair;
  await repair.recover(async () => {
    if (testbed.engine === "mariadb") return signal(await repair.tool(/--backup|mbstream/), "SIGKILL");
    const release = await repair.holdCopy();
    await testbed.sql(member, `KILL ${Number(await repair.cloneSession())}`);
    await release();
  });
  return { cause: /recovery-failed.*(?:SIGKILL|signal|137|killed|lost|interrupted)/i };
}

const PASSWORDS = join(tmpdir(), `interrex-repairs-passwords-${process.pid}`);

/** Without a `clone_command` the primary's agent sends the copy, to a host that knows the replication account's password. */
const BY_AGENTS: Partial<Case> = {
  engines: ["mariadb"],
  setup: {
    server: { password_file: PASSWORDS },
    beforeStart: () => {
      writeFileSync(PASSWORDS, "", { mode: 0o600 });
      return () => rmSync(PASSWORDS);
    },
  },
};

async function dropCloneCommand({ testbed, primary, member }: Repair): Promise<void> {
  await testbed.sql(primary, `ALTER USER ${REPLICATOR}@'%' IDENTIFIED BY 'secret'`);
  writeFileSync(PASSWORDS, `[${REPLICATOR}]\npassword = secret\n`);
  const { clone_command: _, ...settings } = MARIADB.settings(testbed.cluster.member(member));
  await testbed.cluster.host(member).replaceServer({ database: { ...MARIADB, settings: () => settings } });
  await untilProblem(testbed, member, "errant-transactions");
}

const COPY: Case[] = [
  failing("copy/tool-killed", killCopy),
  failing("copy/unpacking-killed", (repair) => dropCloneCommand(repair).then(() => killCopy(repair)), BY_AGENTS),
  failing("copy/agent-killed", async (repair) => {
    await repair.recover(async () => {
      const release = await repair.holdCopy();
      await repair.restartAgent();
      await release();
    });
    return {};
  }),
  failing(
    "copy/source-killed",
    async (repair) => {
      await repair.recover(async () => {
        const release = await repair.holdCopy();
        await repair.testbed.cluster.host(repair.primary).kill();
        await release();
      });
      return { cause: /has failed/ };
    },
    { needs: { members: 3 } },
  ),
  failing(
    "copy/source-frozen",
    async (repair) => {
      const { testbed, member, primary } = repair;
      const host = testbed.cluster.host(primary);
      await repair.recover(async () => {
        const release = await repair.holdCopy();
        await host.freeze();
        await release();
      });
      // The failover ends the operation, and the copy would continue without it.
      const home = dirname(testbed.cluster.member(member).dataDirectory);
      await testbed.waitFor("the end of the copy", () => !readdirSync(home).some((name) => name.includes(".clone-")));
      return { cause: /has failed/, removeCause: () => host.thaw() };
    },
    { engines: ["mysql"], needs: { members: 3, durability: "async" } },
  ),
  failing("copy/no-permission", async (repair) => {
    const { testbed, primary } = repair;
    if (testbed.engine === "mysql") {
      const change = (sql: string) => testbed.sql(primary, "SET sql_log_bin = 0", sql).then(noop);
      await change(`REVOKE BACKUP_ADMIN ON *.* FROM ${REPLICATOR}@'%'`);
      await repair.recover();
      return { cause: /BACKUP_ADMIN/, removeCause: () => change(`GRANT BACKUP_ADMIN ON *.* TO ${REPLICATOR}@'%'`) };
    }
    const file = join(testbed.cluster.member(primary).dataDirectory, "app", "items.ibd");
    chmodSync(file, 0);
    await repair.recover();
    return { cause: /recovery-failed.*items/, removeCause: () => chmodSync(file, 0o660) };
  }),
  failing(
    "copy/no-room",
    async (repair) => {
      const home = dirname(repair.testbed.cluster.member(repair.member).dataDirectory);
      const { bavail, bsize } = statfsSync(home);
      run("fallocate", "-l", `${bavail * bsize - 24e6}`, join(home, "ballast"));
      await repair.recover();
      return { cause: /recovery-failed.*(?:fill the disk|space)/, removeCause: () => rmSync(join(home, "ballast")) };
    },
    {
      setup: {
        beforeStart: ([, second]) => {
          const home = dirname(second?.dataDirectory ?? assert.fail());
          moveToDisk(home, { mib: 800 });
          return () => run("umount", "-l", home);
        },
      },
    },
  ),
  failing(
    "prepare/tool-killed",
    async (repair) => {
      await repair.recover(async () => signal(await repair.tool(/--prepare/), "SIGKILL"));
      return { cause: /recovery-failed.*--prepare/ };
    },
    { engines: ["mariadb"] },
  ),
];

const AFTER_THE_SWAP: Case[] = [
  failing("trial/server-killed", async (repair) => {
    await repair.recover(() => repair.untilSwapped().then(() => repair.testbed.cluster.host(repair.member).kill()));
    return { cause: /recovery-failed.*SIGKILL/ };
  }),
  failing("trial/agent-killed", async (repair) => {
    await repair.recover(() => repair.untilSwapped().then(() => repair.restartAgent()));
    return { cause: FAILED, mayBeHarmless: true };
  }),
  failing(
    "trial/log-purged",
    async (repair) => {
      const { testbed, primary } = repair;
      await repair.recover(async () => {
        await repair.untilSwapped();
        await testbed.sql(primary, "UPDATE items SET name = uuid() WHERE id = 1", "FLUSH BINARY LOGS");
        await testbed.waitFor("the purge", async () => {
          const newest = (await testbed.sql(primary, "SHOW BINARY LOGS")).at(-1)?.["Log_name"];
          return (
            (await testbed.sql(primary, `PURGE BINARY LOGS TO '${String(newest)}'`, "SHOW BINARY LOGS")).length === 1
          );
        });
      });
      return { cause: /removed log|already deleted/, mayBeHarmless: true };
    },
    { needs: { durability: "async", archive: false } },
  ),
];

const OTHERS: Case[] = [
  {
    name: "repair/save/no-directory",
    engines: BOTH,
    inject: async (testbed) => {
      const { replica } = await testbed.roles();
      const kept = join(testbed.cluster.host(replica).stateDirectory, "diverged");
      rmSync(kept, { recursive: true, force: true });
      writeFileSync(kept, "");
      await testbed.sql(replica, "FLUSH STATUS");
      await untilProblem(testbed, replica, "errant-transactions");
      await testbed.rex(`datasource ${replica} recover`);
      if (testbed.engine === "mysql") {
        const [status] = await testbed.sql(replica, "SHOW REPLICA STATUS");
        assert.notEqual(status?.["Replica_IO_Running"], "No", "the failed repair has stopped its replication");
      }
      const removeCause = (): void => {
        rmSync(kept);
        mkdirSync(kept);
      };
      return { cause: /recovery-failed.*cannot be saved/, removeCause, forbidsClone: true };
    },
  },
  {
    // A crash in the `RESET REPLICA ALL` that follows a promotion leaves this state.
    name: "repair/relay-log-gone",
    engines: ["mysql"],
    inject: async (testbed) => {
      const { replica } = await testbed.roles();
      const [host, { dataDirectory }] = [testbed.cluster.host(replica), testbed.cluster.member(replica)];
      await testbed.sql(replica, "FLUSH LOCAL RELAY LOGS", "DO sleep(1)");
      await host.crash();
      for (const name of readdirSync(dataDirectory)) if (name.startsWith("relay.")) rmSync(join(dataDirectory, name));
      await host.start();
      return { forbidsClone: true };
    },
  },
  {
    name: "repair/unreplicated-opening",
    engines: ["mysql"],
    needs: { members: 2, durability: "async" },
    inject: async (testbed) => {
      const { replica } = await testbed.roles();
      await testbed.writer.stop();
      // No replica can log in to the new primary, so its first transaction reaches nobody.
      await testbed.sql(replica, "SET GLOBAL offline_mode = ON");
      const switched = testbed.switchPrimary(replica).catch(noop);
      const isOpen = async () =>
        Number((await testbed.sql(replica, "SELECT @@read_only AS value"))[0]?.["value"]) === 0;
      await testbed.waitFor("the promotion", isOpen, { everyMs: 20 });
      await testbed.cluster.host(replica).kill();
      await switched;
      testbed.writer.start();
      return { cause: /UPDATE interrex\.service/, mayBeHarmless: true, forbidsClone: true };
    },
  },
  {
    name: "repair/memory-table",
    engines: BOTH,
    inject: async (testbed) => {
      const { primary, replica } = await testbed.roles();
      const table = `cache_${Date.now()}`;
      await testbed.write(`CREATE TABLE ${table} (id INT PRIMARY KEY, hits INT) ENGINE = MEMORY`);
      await testbed.write(`INSERT INTO ${table} VALUES (1, 0)`);
      const hasRow = async () => (await testbed.sql(replica, `SELECT 1 FROM ${table}`).catch(() => [])).length > 0;
      await testbed.waitFor("the row on the replica", hasRow);
      // A switch that has to restart the old primary leaves the same state.
      await testbed.cluster.host(replica).kill();
      await testbed.waitFor("its restart", () => testbed.sql(replica, "DO 0").then(Boolean, () => false));
      await testbed.cluster.untilOnline();
      await testbed.sql(primary, `UPDATE ${table} SET hits = 1`);
      // The table stays in use, so a clone alone would not help.
      const verify = async (): Promise<void> => {
        const engines = await testbed.sql(
          replica,
          `SELECT 1 FROM information_schema.tables WHERE engine = 'MEMORY' AND table_name = '${table}'`,
        );
        assert.equal(engines.length, 0, "the next change of the table would stop replication again");
      };
      return { cause: /MEMORY table/, verify };
    },
  },
];

export const CASES: Case[] = [...COPY, ...AFTER_THE_SWAP, ...OTHERS];
