/** A primary dies with much that it has not archived yet: its successor archives all of that. */
import { chmodSync, existsSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { pino } from "pino";
import { afterAll, afterEach, beforeAll, beforeEach, describe, expect, test } from "vitest";
import { getArchive } from "../../../agent/engine/postgres/archive/command.ts";
import {
  archiveLeftoverWal,
  stopArchivingLeftoverWal,
  saveLeftoverWal,
} from "../../../agent/engine/postgres/archive/leftover-wal.ts";
import { drainSpool, listSpooled } from "../../../agent/engine/postgres/archive/spool.ts";
import { isReady } from "../../../agent/engine/postgres/archive/status.ts";
import { mustBeOk, Replicated, STEP_MS, type Node } from "./replicated.ts";
import { server as newest, newestOnly } from "../../support/servers/servers.ts";
import { until } from "../../support/harness/until.ts";

/** With little in them the successor has little to write, and its first checkpoint is over at once. */
const SEGMENTS = 12;

// Spec: SLOT-2
describe.each(newestOnly)("on PostgreSQL $major", (server) => {
  let cluster: Replicated;
  let archive: string;

  beforeAll(async () => {
    cluster = await Replicated.make(server, {
      count: 2,
      settings: (directory) => [
        "archive_mode = on",
        // As PostgreSQL comes: nothing else keeps the log.
        "wal_keep_size = 0",
        // No checkpoint comes before the end.
        "max_wal_size = 2GB",
        // Both are slower than the first checkpoint of the successor, and no file is overwritten.
        `archive_command = 'cd ${directory}/archive && test -e go && test ! -e %f && sleep 0.2 && cp "$OLDPWD/%p" %f'`,
        `restore_command = 'sleep 0.2; cp ${directory}/archive/%f "%p"'`,
      ],
    });
    archive = join(cluster.directory, "archive");
    mkdirSync(archive);
    chmodSync(archive, 0o777);
    await cluster.open();
  });

  afterAll(() => cluster.remove());

  test("the new primary archives the dead primary's backlog, so that the archive has no gap", async () => {
    const [primary, successor] = [cluster.node(0), cluster.node(1)];
    const written: string[] = [];
    for (let segment = 0; segment < SEGMENTS; segment += 1) {
      await cluster.sql(primary, "INSERT INTO kept VALUES (1)");
      const [row] = await cluster.sql(primary, "SELECT pg_walfile_name(pg_switch_wal()) AS file");
      written.push(String(row?.["file"]));
    }
    await cluster.untilSame(primary, successor);
    await cluster.kill(primary);
    await until("the end of the stream", async () => {
      return (await cluster.sql(successor, "SELECT FROM pg_stat_wal_receiver WHERE status = 'streaming'")).length === 0;
    });
    const wal = join(successor.member.dataDirectory, "pg_wal");
    // As when the primary dies while it sends the padding of its last segment.
    rmSync(join(wal, "archive_status", `${written.at(-1)}.done`), { force: true });
    writeFileSync(join(archive, "go"), "");
    // As on a busy host, where the session that holds the WAL comes later than the first checkpoint would.
    await cluster.sql(successor, "ALTER SYSTEM SET pre_auth_delay = 1");
    await cluster.sql(successor, "SELECT pg_reload_conf()");
    mustBeOk(await successor.engine.promote(3, STEP_MS));
    const missing = () => written.filter((file) => !existsSync(join(archive, file)));
    await until("each segment is archived or gone", () => missing().every((file) => !existsSync(join(wal, file))));
    expect(missing()).toEqual([]);
  });
});

// Spec: SLOT-2
describe("a primary's older WAL segments are already archived", () => {
  let cluster: Replicated;
  let primary: Node;
  let successor: Node;
  let archived: string;

  const inArchive = (file: string) => join(cluster.directory, "archive", file);
  const inLog = ({ member }: Node, file: string) => join(member.dataDirectory, "pg_wal", file);
  const untilArchived = (file: string) => until(`${file} is archived`, () => existsSync(inArchive(file)));

  async function endSegment(node: Node): Promise<string> {
    await cluster.sql(node, "INSERT INTO kept VALUES (1)");
    const [row] = await cluster.sql(node, "SELECT pg_walfile_name(pg_switch_wal()) AS file");
    return String(row?.["file"]);
  }

  async function failOver(): Promise<void> {
    await cluster.untilSame(primary, successor);
    await cluster.kill(primary);
    rmSync(inArchive("down"));
    mustBeOk(await successor.engine.promote(3, STEP_MS));
  }

  beforeEach(async () => {
    cluster = await Replicated.make(newest, {
      count: 2,
      settings: (directory) => [
        "archive_mode = on",
        "wal_keep_size = 0",
        // Only the tests' own checkpoints may let the standby delete segments.
        "max_wal_size = 2GB",
        `archive_command = 'cd ${directory}/archive && test ! -e down && test ! -e %f -o -e %f.replaceable && cp "$OLDPWD/%p" %f'`,
        `restore_command = 'test ! -e ${directory}/archive/%f.hidden && cp ${directory}/archive/%f "%p"'`,
      ],
    });
    mkdirSync(inArchive(""));
    chmodSync(inArchive(""), 0o777);
    await cluster.open();
    [primary, successor] = [cluster.node(0), cluster.node(1)];
    archived = await endSegment(primary);
    await untilArchived(archived);
    writeFileSync(inArchive("down"), "");
  });

  afterEach(() => cluster.remove());

  test("a new primary archives the dead primary's newer segments, although it has already deleted the older ones", async () => {
    await cluster.sql(primary, "CHECKPOINT");
    await cluster.untilSame(primary, successor);
    await cluster.sql(successor, "CHECKPOINT");
    expect(existsSync(inLog(successor, archived))).toBe(false);
    const file = await endSegment(primary);
    await failOver();
    await untilArchived(file);
  });

  // Spec: OPEN-10
  test("a standby starts and streams although pg_wal holds the history file of an unrelated newer timeline", async () => {
    await cluster.sql(primary, "CHECKPOINT");
    await cluster.untilSame(primary, successor);
    mustBeOk(await cluster.fence(successor));
    // The standby has fetched it while it did not stream.
    const first = readFileSync(inLog(successor, "00000002.history"), "utf8");
    const history = `${first}2\t${first.split("\t")[1]}\tno recovery target specified\n`;
    writeFileSync(inLog(successor, "00000003.history"), history, { mode: 0o644 });
    expect(await successor.engine.start(STEP_MS)).toEqual({ ok: true });
    await endSegment(primary);
    await cluster.untilSame(primary, successor);
  });

  test("a dead primary's WAL segments are set aside while the archive is down and archived later, except those after the timeline fork", async () => {
    const file = await endSegment(primary);
    await cluster.untilSame(primary, successor);
    const [row] = await cluster.sql(primary, "SELECT pg_current_wal_lsn()::text AS lsn");
    const lost = await endSegment(primary);
    const systemId = (await primary.engine.observe()).systemId ?? "";
    await cluster.kill(primary);
    const control = cluster.controlOf(primary);
    const options = { ...control.options, spoolDirectory: join(cluster.directory, "kept", "unarchived") };
    await saveLeftoverWal({ ...control, options }, { timeline: 2, lsn: String(row?.["lsn"]) });
    expect(listSpooled(options)).toEqual([file]);
    for (const name of [file, lost]) rmSync(inLog(primary, `archive_status/${name}.ready`));
    const drain = () => drainSpool(options, getArchive(options)!, { systemId, survives: () => true });
    expect(await drain()).toContain(`${file} waits`);
    rmSync(inArchive("down"));
    expect(await drain()).toBeNull();
    expect(readFileSync(inArchive(file)).equals(readFileSync(inLog(primary, file)))).toBe(true);
    expect([listSpooled(options), existsSync(inArchive(lost))]).toEqual([[], false]);
  });

  test("if a dead primary's WAL cannot be archived or set aside because a disk is full, archiving waits and no segment is lost", async () => {
    const files: string[] = [];
    for (let segment = 0; segment < 4; segment += 1) files.push(await endSegment(primary));
    for (const file of files) writeFileSync(inArchive(file), "", { mode: 0o666 });
    await cluster.kill(primary);
    const warnings: string[] = [];
    const { options, signal } = cluster.controlOf(primary);
    const log = pino({ level: "warn" }, { write: (line) => warnings.push(line) });
    const stateDirectory = join(cluster.directory, "state");
    mkdirSync(stateDirectory);
    archiveLeftoverWal({ options: { ...options, log, stateDirectory }, signal });
    await until("archiving waits", () => warnings.some((line) => line.includes("archiving waits")));
    stopArchivingLeftoverWal(options.dataDirectory);
    expect(files.filter((file) => isReady(options.dataDirectory, file))).toEqual(files.slice(3));
    expect(readdirSync(stateDirectory).toSorted()).toEqual(
      files.slice(0, 3).map((file) => `interrex.unarchived.${file}`),
    );
  });

  test("partial segments in the archive do not stop archiving, and the complete segments are kept", async () => {
    const whole = new Map<string, Buffer>();
    const endWithPiece = async () => {
      const file = await endSegment(primary);
      const bytes = readFileSync(inLog(primary, file));
      whole.set(file, bytes);
      writeFileSync(inArchive(file), bytes.subarray(0, 100_000));
      chmodSync(inArchive(file), 0o666);
      return file;
    };
    const isWhole = (path: string, file: string) => whole.get(file)?.equals(readFileSync(path));
    const copyOf = ({ member }: Node, file: string) => join(member.dataDirectory, `interrex.unarchived.${file}`);
    const older = await endSegment(primary);
    const [replaceable, piece, hidden] = [await endWithPiece(), await endWithPiece(), await endWithPiece()];
    writeFileSync(inArchive(`${replaceable}.replaceable`), "");
    writeFileSync(inArchive(`${hidden}.hidden`), "");
    await failOver();
    await until("the search has ended", () => isReady(successor.member.dataDirectory, hidden));
    rmSync(inArchive(`${hidden}.hidden`));
    await untilArchived(await endSegment(successor));
    expect(existsSync(inArchive(older))).toBe(true);
    expect(isWhole(inArchive(replaceable), replaceable)).toBe(true);
    for (const file of [piece, hidden]) expect(isWhole(copyOf(successor, file), file)).toBe(true);

    // The former primary still has to archive them, too.
    rmSync(inArchive(hidden));
    const warnings: string[] = [];
    const { options, signal } = cluster.controlOf(primary);
    const log = pino({ level: "warn" }, { write: (line) => warnings.push(line) });
    archiveLeftoverWal({ options: { ...options, log }, signal });
    await until("the last is archived", () => !isReady(options.dataDirectory, hidden));
    expect(warnings).toEqual([expect.stringContaining(`with ${copyOf(primary, piece)}`)]);
  });
});
