/** A server that archives its log, or sends it to a slow consumer, stops as quickly as any other, and nothing is missing afterwards. */
import { chmodSync, existsSync, mkdirSync, readdirSync, rmSync, statSync, utimesSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { Client } from "pg";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import { serverProcesses } from "../../../agent/os/processes.ts";
import { UNWATCHED_COPY } from "../../../agent/engine/engine.ts";
import { rebuild } from "../../../agent/engine/postgres/rebuild/rebuild.ts";
import { mustBeOk, Replicated, STEP_MS, type Node } from "./replicated.ts";
import { newestOnly } from "../../support/servers/servers.ts";
import { until } from "../../support/harness/until.ts";

const SEGMENT_BYTES = 16 * 1_024 * 1_024;

// Spec: FENCE-1
describe.each(newestOnly)("on PostgreSQL $major", (server) => {
  let cluster: Replicated;
  let archive: string;
  let primary: Node;
  let replica: Node;

  beforeAll(async () => {
    cluster = await Replicated.make(server, {
      count: 2,
      settings: (directory) => [
        "wal_level = logical",
        "archive_mode = on",
        // Half of it, and the rest when it may continue.
        `archive_command = 'cd ${directory}/archive && head -c 1000000 "$OLDPWD/%p" > %f && until test -e go; do sleep 0.1; done && cp "$OLDPWD/%p" %f'`,
      ],
    });
    archive = join(cluster.directory, "archive");
    mkdirSync(archive);
    chmodSync(archive, 0o777);
    finishArchiving();
    await cluster.open();
    [primary, replica] = [cluster.node(0), cluster.node(1)];
  });

  afterAll(async () => {
    finishArchiving();
    await cluster.remove();
  });

  const NOT_WATCHED = { ...UNWATCHED_COPY, onExit: () => {}, signal: new AbortController().signal };

  async function tryToClone(node: Node, command: string): Promise<string> {
    const control = cluster.controlOf(node);
    const { position: end } = await node.engine.observe();
    const allowed = { kind: "clone" as const, command, keepDirectory: join(cluster.directory, "kept") };
    const options = { ...control.options, rebuild: allowed };
    const upstream = replica.engine.endpoint;
    try {
      if (!end) throw new Error("no position");
      return await rebuild({ ...control, options, upstream, fork: end, end, ...NOT_WATCHED });
    } finally {
      control.connection.discard();
    }
  }

  const finishArchiving = () => writeFileSync(join(archive, "go"), "");
  const blockArchiving = () => rmSync(join(archive, "go"));
  const archived = () => readdirSync(archive).filter((name) => name !== "go");
  const ready = ({ member }: Node) =>
    readdirSync(join(member.dataDirectory, "pg_wal", "archive_status")).filter((name) => name.endsWith(".ready"));

  test("a segment that has waited for the archiver for a minute is reported, until it is copied", async () => {
    const isReported = async () =>
      (await primary.engine.observe()).health.troubles.some(({ code }) => code === "archive-failing");
    await until("an idle archiver", () => ready(primary).length === 0);
    blockArchiving();
    await cluster.sql(primary, "INSERT INTO kept VALUES (1)");
    await cluster.sql(primary, "SELECT pg_switch_wal()");
    const longAgo = new Date(Date.now() - 61_000);
    for (const name of ready(primary))
      utimesSync(join(primary.member.dataDirectory, "pg_wal", "archive_status", name), longAgo, longAgo);
    await until("the report", isReported);
    finishArchiving();
    await until("its end", async () => !(await isReported()));
    expect(ready(primary)).toEqual([]);
  });

  // Spec: OPEN-9
  test("a skipped timeline number also gets a history file in the archive", async () => {
    mustBeOk(await cluster.fence(primary));
    mustBeOk(await primary.engine.start(STEP_MS));
    mustBeOk(await primary.engine.promote(6, STEP_MS));
    const histories = [2, 3, 4, 5, 6].map((timeline) => `0000000${timeline}.history`);
    await cluster.sql(primary, "SELECT pg_switch_wal()");
    await until("the histories", () => histories.every((name) => archived().includes(name)));
    expect(archived()).toEqual(expect.arrayContaining(histories));
  });

  test("a stop neither waits for nor truncates an archive copy, and the next start archives the rest", async () => {
    blockArchiving();
    for (let segment = 0; segment < 3; segment += 1) {
      await cluster.sql(primary, "INSERT INTO kept VALUES (1)");
      await cluster.sql(primary, "SELECT pg_switch_wal()");
    }
    await cluster.untilSame(primary, replica);
    // Without a limit that could help it.
    expect(await cluster.fence(primary, { fastMs: 60_000, killMs: 70_000, deadlineMs: 80_000 })).toEqual({ ok: true });
    const { report, shutdownLsn } = await primary.engine.observe();
    expect({ report, isInGoodOrder: shutdownLsn !== null }).toEqual({
      report: { state: "stopped" },
      isInGoodOrder: true,
    });
    expect(serverProcesses(primary.member.dataDirectory)).toHaveLength(1);
    expect(await primary.engine.freeze(STEP_MS)).toEqual({ ok: true });
    // Nor is it taken for a server that runs when it is to be rebuilt: the operator's command is reached.
    await expect(tryToClone(primary, "exit 3")).rejects.toThrow("clone_command: exit status 3");
    expect(ready(primary).length).toBeGreaterThan(2);

    mustBeOk(await replica.engine.promote(7, STEP_MS));
    const start = primary.engine.start(STEP_MS);
    finishArchiving();
    expect(await start).toEqual({ ok: true });
    mustBeOk(await primary.engine.follow(replica.engine.endpoint, STEP_MS));
    await until("all is archived", () => ready(primary).length === 0);
    const segments = archived().filter((name) => /^00000006[0-9A-F]{16}$/.test(name));
    const numbers = segments.map((name) => Number.parseInt(name.slice(16), 16)).toSorted((a, b) => a - b);
    expect(numbers).toEqual(numbers.map((_, index) => (numbers[0] ?? 0) + index));
    expect(segments.filter((name) => statSync(join(archive, name)).size !== SEGMENT_BYTES)).toEqual([]);
  });

  test("a stop does not wait for a logical consumer that is far behind", async () => {
    const reigning = replica;
    await cluster.sql(reigning, "CREATE PUBLICATION everything FOR ALL TABLES");
    await cluster.sql(reigning, "SELECT pg_create_logical_replication_slot('slow', 'pgoutput')");
    await cluster.sql(reigning, "INSERT INTO kept SELECT generate_series(1, 300000)");
    const { host, port } = reigning.member;
    const target = { host, port, user: "postgres", database: "postgres", replication: "database" };
    const consumer = new Client(target);
    consumer.on("error", () => {});
    await consumer.connect();
    const options = "(proto_version '1', publication_names 'everything')";
    consumer.query(`START_REPLICATION SLOT slow LOGICAL 0/0 ${options}`).catch(() => {});
    const { stream } = (consumer as unknown as { connection: { stream: { pause: () => void; destroy: () => void } } })
      .connection;
    stream.pause();
    await until("the consumer is behind", async () => {
      const [row] = await cluster.sql(
        reigning,
        "SELECT wait_event FROM pg_stat_activity WHERE query LIKE 'START%LOGICAL%'",
      );
      return row?.["wait_event"] === "WalSenderWriteData";
    });
    await cluster.untilSame(reigning, primary);
    const beganMs = performance.now();
    expect(await cluster.fence(reigning, { fastMs: 60_000, killMs: 70_000, deadlineMs: 80_000 })).toEqual({ ok: true });
    expect(performance.now() - beganMs).toBeLessThan(20_000);
    expect((await reigning.engine.observe()).shutdownLsn).not.toBeNull();
    stream.destroy();
    expect(existsSync(join(reigning.member.dataDirectory, "standby.signal"))).toBe(true);
  });
});
