/** An operator changes the configuration of a dataservice, while clients write through its connector. */
import { afterAll, afterEach, beforeAll, expect, test } from "vitest";
import { WritingClients } from "../../support/harness/clients.ts";
import { DATASERVICE, HOLD_TIMEOUT_MS, type RealCluster } from "../../support/harness/cluster.ts";
import { type Database, withClient } from "../../support/harness/database.ts";
import { lostNumbers } from "../../support/harness/figures.ts";
import { Stage } from "../../support/harness/stage.ts";
import { notYet, until } from "../../support/harness/until.ts";

const POLL_LIMITS = { deadlineMs: 120_000, everyMs: 100 };

const POSTGRES = {
  reloaded: { name: "Work_Mem", typed: "48mb", shown: "48MB" },
  negative: "log_min_duration_statement",
  atStart: { name: "max_connections", typed: "120", shown: "120" },
  bad: ["default_text_search_config", "no.such.thing.at.all"],
  read: (name: string) => `SELECT current_setting('${name}') AS value`,
};
const BINLOG = {
  reloaded: { name: "Max-Allowed-Packet", typed: "48mb", shown: String(48 * 2 ** 20) },
  negative: null,
  atStart: { name: "ft_min_word_len", typed: "3", shown: "3" },
  bad: ["sql_mode", "NO_SUCH_MODE"],
  read: (name: string) => `SELECT @@global.${name.replaceAll("-", "_")} AS value`,
};

export function changeConfiguration(database: Database): void {
  const { reloaded, negative, atStart, bad, read } = database.engine === "postgres" ? POSTGRES : BINLOG;
  let stage: Stage;
  let cluster: RealCluster;
  let clients: WritingClients;
  let original: string[];

  async function rex(words: string[], { status = 0, stdin = "" } = {}): Promise<string> {
    const ended = await cluster.rex(words, { stdin });
    expect(ended, `${ended.stdout}${ended.stderr}`).toMatchObject({ status });
    return `${ended.stdout}${ended.stderr}`;
  }

  /** What each member's server says. */
  function valuesOf(name: string): Promise<string[]> {
    const ask = ({ port }: { port: number }) =>
      withClient(database, { port, deadlineMs: 30_000 }, async (client) =>
        String((await client.query(read(name))).rows[0]?.["value"]),
      );
    return Promise.all(cluster.servers.map(ask));
  }

  const everywhere = (value: string): string[] => cluster.servers.map(() => value);

  const ifPostgres = [database].filter(({ engine }) => engine === "postgres");

  beforeAll(async () => {
    stage = await Stage.open(() => {}, database);
    cluster = await stage.cluster({ create: { durability: "sync" } });
    await cluster.untilOnline();
    const { connectorPort } = cluster;
    clients = new WritingClients({ connectorPort, holdTimeoutMs: HOLD_TIMEOUT_MS, database, everyMs: 100 });
    await clients.start();
    original = await valuesOf(reloaded.name);
  });

  afterEach(async () => {
    const goal = clients.perWrite.acks.length + 3;
    await until("further writes", POLL_LIMITS, () => (clients.perWrite.acks.length >= goal ? 1 : null));
    const acks = [...clients.perWrite.acks, ...clients.kept.acks];
    expect(lostNumbers(acks, await clients.present())).toEqual([]);
  });

  afterAll(async () => {
    await clients?.abandon();
    expect(await stage.end()).toEqual([]);
  });

  // Spec: CONFIG-2, CONFIG-3
  test("a setting reaches every server, a bad value reaches none, and `undo` reverts the setting", async () => {
    const more = negative === null ? [] : [negative, "-1"];
    expect(await rex(["config", "set", reloaded.name, reloaded.typed, ...more])).toContain("VERSION 1 WAS SUCCESSFUL");
    expect(await valuesOf(reloaded.name)).toEqual(everywhere(reloaded.shown));
    const refused = await rex(["config", "set", ...bad], { status: 1 });
    expect(refused).toMatch(/^NOTHING WAS CHANGED$|^THE CHANGE IS UNDONE: VERSION 1 /m);
    expect(refused).not.toContain("'db1@alpha' HAS");
    expect(await valuesOf(bad[0] ?? "")).not.toContain(bad[1]);
    expect(await rex(["config"])).toMatch(/^Version 1,[^]*^db3 +version 1$/m);
    await rex(["config", "undo"]);
    expect(await valuesOf(reloaded.name)).toEqual(original);
    expect([...clients.perWrite.errors, ...clients.kept.errors]).toEqual([]);
  });

  test.each(ifPostgres)(
    "`config` reports a managed setting that ALTER SYSTEM has overridden on one member",
    async () => {
      const { port = 0 } = cluster.servers.find(({ member }) => member === "db2") ?? {};
      const alter = (words: string) =>
        withClient(database, { port, deadlineMs: 30_000 }, async (client) => {
          await client.query(`ALTER SYSTEM ${words}`);
          await client.query("SELECT pg_reload_conf()");
        });
      await rex(["config", "set", "maintenance_work_mem", "48MB"]);
      await alter("SET maintenance_work_mem = '8MB'");
      await cluster.rex(["config", "diff"]);
      expect((await cluster.rex(["config"])).stderr).toContain(
        "Not every server has this value of maintenance_work_mem",
      );
      await alter("RESET maintenance_work_mem");
      await rex(["config", "undo"]);
    },
  );

  test.each(ifPostgres)(
    "`config hba` refuses a rule that would lock clients out, and applies a harmless rule on every server",
    async () => {
      const refused = await rex(["config", "hba", "-"], { status: 1, stdin: "host all all all reject\r\n" });
      expect(refused).toContain("NOTHING WAS CHANGED");
      const rule = "host all reports 192.0.2.0/24 scram-sha-256";
      await rex(["config", "hba", "-"], { stdin: `\ufeff${rule}\r\n` });
      expect(await rex(["config", "hba"])).toBe(`${rule}\n`);
      for (const { port } of cluster.servers) {
        const sql = "SELECT 1 FROM pg_hba_file_rules WHERE address = '192.0.2.0' AND error IS NULL";
        expect(
          await withClient(database, { port, deadlineMs: 30_000 }, async (client) => (await client.query(sql)).rows),
        ).toHaveLength(1);
      }
      expect([...clients.perWrite.errors, ...clients.kept.errors]).toEqual([]);
    },
  );

  test("--restart applies a setting that needs a restart, and restarts the primary after a switch", async () => {
    const { epoch } = await cluster.untilOnline();
    const words = ["config", "set", atStart.name, atStart.typed];
    expect(await rex(words, { status: 1 })).toContain("add --restart");
    expect(await rex([...words, "--restart"])).toMatch(/BY A SWITCH TO[^]*WAS SUCCESSFUL/);
    expect(await valuesOf(atStart.name)).toEqual(everywhere(atStart.shown));
    expect(await cluster.untilOnline()).toMatchObject({ epoch: epoch + 1 });
  });

  // Spec: CONFIG-5
  test("a member that was down gets the new configuration version when it returns", async () => {
    const away = cluster.host("db1");
    await away.endAgent();
    await until("its silence", POLL_LIMITS, async () => {
      const { members } = await cluster.client.config(DATASERVICE);
      return members[0]?.state === "unknown" ? 1 : notYet(JSON.stringify(members));
    });
    expect(await rex(["config", "set", reloaded.name, reloaded.typed])).toContain("NOT CONFIRMED BY db1");
    await away.startAgent();
    await until("one version", POLL_LIMITS, async () => {
      const { members } = await cluster.client.config(DATASERVICE);
      return members.every(({ state }) => state === "current") ? 1 : notYet(JSON.stringify(members));
    });
    expect(await valuesOf(reloaded.name)).toEqual(everywhere(reloaded.shown));
  });
}
