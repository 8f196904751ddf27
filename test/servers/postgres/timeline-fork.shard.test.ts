/**
 * A standby that is cut off while it comes over to its new primary's timeline: it has all of the log before the fork, but
 * the new timeline's segment lacks a part of it. And one that knows of a timeline whose fork it has not reached. On
 * two versions of PostgreSQL.
 */
import { readdirSync, readFileSync, writeFileSync } from "node:fs";
import { connect, createServer, type Server, type Socket } from "node:net";
import { join } from "node:path";
import { afterEach, beforeEach, describe, expect, test } from "vitest";
import { comparePositions, parseLsn } from "#shared/domain/position.ts";
import { readControlFile } from "../../../agent/engine/postgres/files/control-file.ts";
import { historyFile, newestTimeline, parseHistory } from "../../../agent/engine/postgres/wal/history.ts";
import type { TailRange } from "../../../agent/engine/engine.ts";
import { repairFork } from "../../../agent/engine/postgres/wal/timeline-fork.ts";
import { mustBeOk, Replicated, STEP_MS, type Node } from "./replicated.ts";
import { newestOnly } from "../../support/servers/servers.ts";
import { until } from "../../support/harness/until.ts";

/** All of it is in the log's first segment, with room for the fork. */
const ROWS = 60_000;
const SEGMENT_BYTES = 16n << 20n;
const PART_BYTES = 2 << 20;

/** Passes on so many bytes of the server on each connection, and no more. */
class ThinLine {
  readonly #sockets = new Set<Socket>();
  readonly #server: Server;

  constructor(port: number, bytes: number) {
    this.#server = createServer((client) => {
      const server = connect(port, "127.0.0.1");
      let left = bytes;
      server.on("data", (data: Buffer) => {
        client.write(data.subarray(0, left));
        left -= Math.min(left, data.length);
        if (left === 0) server.pause();
      });
      client.pipe(server);
      for (const socket of [client, server]) {
        this.#sockets.add(socket);
        socket.on("error", () => {});
        socket.on("close", () => void [client, server].map((each) => each.destroy()));
      }
    });
  }

  async open(): Promise<{ host: string; port: number }> {
    await new Promise<void>((resolve) => this.#server.listen(0, "127.0.0.1", resolve));
    return { host: "127.0.0.1", port: (this.#server.address() as { port: number }).port };
  }

  cut(): void {
    this.#server.close();
    for (const socket of this.#sockets) socket.destroy();
  }
}

// Spec: OPEN-10
describe.each(newestOnly)("a standby of version $major that is cut off near a timeline fork", (server) => {
  let cluster: Replicated;
  let first: Node;
  let second: Node;
  let line: ThinLine | null;

  beforeEach(async () => {
    line = null;
    cluster = await Replicated.make(server, { count: 2 });
    await cluster.open();
    [first, second] = cluster.nodes as [Node, Node];
    // An agent has always seen its server before it ends.
    await untilLevel(second, first);
  });

  afterEach(async () => {
    line?.cut();
    await cluster.remove();
  });

  async function countOf(node: Node, query: string): Promise<number> {
    const [row] = await cluster.sql(node, query);
    return Number(row?.["count"] ?? 0);
  }

  async function untilLevel(behind: Node, ahead: Node): Promise<void> {
    await until("the stream", async () => {
      const [a, b] = await Promise.all([ahead.engine.observe(), behind.engine.observe()]);
      return a.position !== null && b.position !== null && comparePositions(b.position, a.position) === "equal";
    });
  }

  /** The roles are exchanged, in good order: all that the former primary has is before the fork. */
  async function exchange(): Promise<void> {
    await cluster.sql(first, `INSERT INTO kept SELECT generate_series(1, ${ROWS})`);
    await untilLevel(second, first);
    mustBeOk(await cluster.fence(first));
    const { shutdownLsn } = await first.engine.observe();
    await until("all of the log", async () => {
      const { position } = await second.engine.observe();
      return parseLsn(position?.lsn ?? "0/0") >= parseLsn(shutdownLsn ?? "F/0");
    });
    mustBeOk(await second.engine.freeze(STEP_MS));
    mustBeOk(await second.engine.promote(3, STEP_MS));
    mustBeOk(await first.engine.start(STEP_MS));
  }

  /** Follows until so many bytes of a timeline have come; then its primary is killed. */
  async function followAndLose(standby: Node, primary: Node, of: { timeline: number; bytes: number }): Promise<void> {
    line = new ThinLine(primary.member.port, of.bytes);
    mustBeOk(await standby.engine.follow(await line.open(), STEP_MS));
    await until("the history", () => newestTimeline(standby.member.dataDirectory) >= 3);
    const received = `SELECT pg_wal_lsn_diff(written_lsn, '0/1000000') AS count FROM pg_stat_wal_receiver
      WHERE receive_start_tli = ${of.timeline}`;
    await until("a part of the log", async () => (await countOf(standby, received)) > PART_BYTES / 4);
    line.cut();
    await cluster.kill(primary);
  }

  /** The old timeline comes first once more, from the beginning of the segment to the fork, and then the new one. */
  async function loseInTheMiddle(): Promise<void> {
    await exchange();
    const { position } = await first.engine.observe();
    const bytes = Number(parseLsn(position?.lsn ?? "0/0") % SEGMENT_BYTES) + PART_BYTES;
    await followAndLose(first, second, { timeline: 3, bytes });
  }

  function historyOf({ member }: Node, timeline: number): string {
    return readFileSync(join(member.dataDirectory, "pg_wal", historyFile(timeline)), "utf8");
  }

  async function opens(node: Node): Promise<void> {
    expect(await node.engine.promote(7, STEP_MS)).toEqual({ ok: true });
    expect((await node.engine.observe()).report).toMatchObject({ writable: true });
    expect(await cluster.count(node)).toBe(ROWS);
    const ends = parseHistory(historyOf(node, 7)).map(({ endLsn }) => parseLsn(endLsn));
    expect(ends).toEqual(ends.toSorted((a, b) => (a < b ? -1 : 1)));
  }

  test("is promoted with all its WAL, although the new timeline's segment is incomplete", async () => {
    await loseInTheMiddle();
    expect(await first.engine.freeze(STEP_MS)).toEqual({ ok: true });
    await opens(first);
  });

  test("can be promoted with all its rows after it was killed and restarted without a stream", async () => {
    await loseInTheMiddle();
    await cluster.kill(first);
    expect(await first.engine.start(STEP_MS)).toEqual({ ok: true });
    mustBeOk(await first.engine.freeze(STEP_MS));
    await opens(first);
  });

  test("is refused promotion while its WAL ends before the fork, and can be promoted after a restart", async () => {
    await cluster.sql(first, `INSERT INTO kept SELECT generate_series(1, ${ROWS})`);
    await untilLevel(second, first);
    mustBeOk(await second.engine.freeze(STEP_MS));
    await cluster.sql(first, `INSERT INTO kept SELECT generate_series(1, ${20 * ROWS})`);
    mustBeOk(await cluster.fence(first));
    mustBeOk(await first.engine.start(STEP_MS));
    // Number 3 is taken out of use.
    mustBeOk(await first.engine.promote(4, STEP_MS));
    await followAndLose(second, first, { timeline: 2, bytes: PART_BYTES });
    mustBeOk(await second.engine.freeze(STEP_MS));
    expect(await second.engine.promote(7, STEP_MS)).toMatchObject({ ok: false, code: "fork-not-reached" });
    expect((await second.engine.observe()).report).toMatchObject({ inRecovery: true });
    mustBeOk(await cluster.fence(second));
    mustBeOk(await second.engine.start(STEP_MS));
    mustBeOk(await second.engine.freeze(STEP_MS));
    await opens(second);
    const names = readdirSync(join(second.member.dataDirectory, "pg_wal"));
    expect(names).toContain(`${historyFile(4)}.unreached`);
    expect(historyOf(second, 7)).not.toMatch(/^4\t/m);
  });

  test("has its incomplete first segment of the new timeline repaired, even if a partial WAL record follows the fork", async () => {
    const { member } = first;
    const senders =
      "SELECT max(pid) AS count FROM pg_stat_activity WHERE backend_type = 'walsender' AND application_name = 'db2'";
    process.kill(await countOf(first, senders), "SIGSTOP");
    await cluster.sql(first, "SELECT pg_logical_emit_message(true, 'long', repeat('x', 100000))");
    await cluster.kill(first);
    await until("the end of the stream", async () => !(await second.engine.observe()).receiver.streaming);
    const { tail } = await first.engine.observe();
    if (!tail) throw new Error(`no tail of ${member.name}`);
    const cutOff = async (range: TailRange) => {
      const piece = await first.engine.readTail(range);
      return piece.fill(0, piece.length - 50_000);
    };
    expect(await second.engine.takeTail(tail, cutOff, 2_000)).toMatchObject({ code: "not-in-time" });
    mustBeOk(await second.engine.promote(3, STEP_MS));
    await cluster.sql(second, "INSERT INTO kept VALUES (1)");
    mustBeOk(await cluster.fence(second));

    const { dataDirectory } = second.member;
    const fork = parseLsn(parseHistory(historyOf(second, 3)).at(-1)?.endLsn ?? "0/0");
    const known = { timeline: 2, lsn: "0/1000000" };
    const path = join(dataDirectory, "pg_wal", "000000030000000000000001");
    const whole = readFileSync(path);
    expect(repairFork(dataDirectory, known)).toBeNull();
    expect(readFileSync(path).equals(whole)).toBe(true);
    // What a receiver has left that was cut off before the fork.
    const cut = Buffer.from(whole).fill(0, Number(fork % SEGMENT_BYTES) - 200_000);
    writeFileSync(path, cut);
    expect(repairFork(dataDirectory, known)).toBeNull();
    const at = Number(fork % SEGMENT_BYTES);
    expect(readFileSync(path).subarray(0, at).equals(whole.subarray(0, at))).toBe(true);
    // And a log that ends before the fork.
    writeFileSync(path, cut);
    const parent = join(dataDirectory, "pg_wal", "000000020000000000000001");
    writeFileSync(parent, readFileSync(parent).fill(0, at - 200_000));
    expect(repairFork(dataDirectory, known)).toEqual({ unreached: 3 });
  });

  test("has a minimum recovery point in its control file that is not beyond its reported position", async () => {
    mustBeOk(await cluster.fence(second));
    const file = readControlFile(second.member.dataDirectory);
    expect(file?.minRecovery?.timeline).toBe(2);
    expect(parseLsn(file?.minRecovery?.lsn ?? "F/0")).toBeLessThanOrEqual(
      parseLsn((await second.engine.observe()).position?.lsn ?? "0/0"),
    );
    mustBeOk(await cluster.fence(first));
    expect(readControlFile(first.member.dataDirectory)?.minRecovery).toBeNull();
  });
});
