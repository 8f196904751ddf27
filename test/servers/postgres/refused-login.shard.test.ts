/** A standby that lets its agent in no more is promoted all the same, and only as any other would be. */
import { existsSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import type { Client } from "pg";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { promote } from "../../../agent/engine/postgres/replication/promote.ts";
import { mustBeOk, Replicated, type Node } from "./replicated.ts";
import { newestOnly } from "../../support/servers/servers.ts";
import { until } from "../../support/harness/until.ts";

const SETTINGS = ["archive_mode = on", "archive_command = 'true'", "max_standby_streaming_delay = -1"];
const PROMOTE_MS = 4_000;
/** The replay is held up in so many segments: briefly in each, and in all for longer than `PROMOTE_MS`. */
const HOLDS = 6;
const HELD_MS = 800;

// Spec: CHOOSE-8
describe.each(newestOnly)("on PostgreSQL $major", (server) => {
  let cluster: Replicated;
  let replica: Node;
  const holds: { reader: Client; segment: string }[] = [];

  beforeAll(async () => {
    cluster = await Replicated.make(server, { count: 2, settings: () => SETTINGS });
    await cluster.open();
    replica = cluster.node(1);
    await cluster.sql(cluster.node(0), "INSERT INTO kept SELECT generate_series(1, 1000)");
    await holdReplay(cluster.node(0));
    await until("a look", async () => (await replica.engine.observe()).report.state === "running");
    // Over its own socket nobody comes in, as where a rule asks for another account than the agent's.
    const rules = join(replica.member.dataDirectory, "pg_hba.conf");
    writeFileSync(rules, `local all all reject\nlocal replication all reject\n${readFileSync(rules, "utf8")}`);
    await cluster.sql(replica, "SELECT pg_reload_conf()");
    const ended = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE application_name ~ '^interrex'";
    await cluster.sql(replica, ended);
    mustBeOk(await cluster.fence(cluster.node(0)));
  });

  afterAll(() => cluster.remove());

  /** The replica receives segments, each of which it cannot replay until one of its readers has ended. */
  async function holdReplay(primary: Node): Promise<void> {
    const tables = Array.from({ length: HOLDS }, (_, index) => `held${index}`);
    await cluster.sql(primary, tables.map((table) => `CREATE TABLE ${table} ()`).join(";"));
    await cluster.untilSame(primary, replica);
    for (const table of tables) {
      const reader = await cluster.connect(replica);
      await reader.query(`BEGIN; SELECT FROM ${table}`);
      await cluster.sql(primary, `DROP TABLE ${table}`);
      const [row] = await cluster.sql(primary, "SELECT pg_walfile_name(pg_switch_wal()) AS file");
      holds.push({ reader, segment: String(row?.["file"]) });
    }
    await cluster.sql(primary, "CREATE TABLE newest ()");
    await until("all are received", () => holds.every(({ segment }) => existsSync(markOf(segment))));
  }

  function markOf(segment: string): string {
    return join(replica.member.dataDirectory, "pg_wal", "archive_status", `${segment}.done`);
  }

  async function tryTo(how: { isPaused?: boolean; mayOpen?: boolean }): Promise<string> {
    const control = cluster.controlOf(replica);
    const mayOpen = async () =>
      how.mayOpen ? { ok: true as const } : ({ ok: false, code: "no-door", detail: "" } as const);
    const { isPaused } = how;
    try {
      await promote(control, { timeline: 5, known: null, mayOpen, ...(isPaused !== undefined && { isPaused }) });
      return "open";
    } catch (error) {
      return String((error as { code?: string }).code);
    } finally {
      control.connection.discard();
    }
  }

  test("a standby that refuses the agent's login is not promoted if its replay may be paused, or if the lease firewall is not ready", async () => {
    expect(await tryTo({ mayOpen: true })).toBe("28000");
    expect(await tryTo({ mayOpen: true, isPaused: true })).toBe("replay-paused");
    expect(await tryTo({ mayOpen: false, isPaused: false })).toBe("no-door");
    expect(await cluster.sql(replica, "SELECT pg_is_in_recovery() AS is")).toEqual([{ is: true }]);
  });

  // Spec: SLOT-2
  test("a promotion that times out on a standby that refuses the agent's login still marks the received WAL as archived", async () => {
    // As if its receiver had been restarted after this segment.
    const mark = markOf(holds[0]?.segment ?? "");
    rmSync(mark);
    expect(await replica.engine.promote(5, PROMOTE_MS)).toMatchObject({ ok: false, code: "not-in-time" });
    expect(existsSync(mark)).toBe(true);
  });

  test("a standby that refuses the agent's login is promoted after a long replay, with every row and on the given timeline", async () => {
    const { report, health } = await replica.engine.observe();
    const troubles = health.troubles.map(({ code }) => code);
    expect({ state: report.state, troubles }).toEqual({ state: "unresponsive", troubles: ["login-refused"] });
    const promotion = replica.engine.promote(5, PROMOTE_MS);
    for (const { reader } of holds) {
      await pause(HELD_MS);
      await reader.end();
    }
    expect(await promotion).toEqual({ ok: true });
    await cluster.sql(replica, "INSERT INTO kept VALUES (1)");
    expect(await cluster.count(replica)).toBe(1001);
    const [row] = await cluster.sql(replica, "SELECT pg_walfile_name(pg_current_wal_lsn()) AS file");
    expect(String(row?.["file"]).slice(0, 8)).toBe("00000005");
    expect(existsSync(join(replica.member.dataDirectory, "standby.signal"))).toBe(true);
    expect(await tryTo({ mayOpen: true, isPaused: false })).toBe("not-in-recovery");
  });
});
