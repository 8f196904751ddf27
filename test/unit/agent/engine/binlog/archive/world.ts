/** Members that are only binary logs on disk, so that histories can be made faster than servers make them. */
import { appendFileSync, mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { crc32 } from "node:zlib";
import {
  Archiver,
  type KnownBackup,
  type RoundResult,
} from "../../../../../../agent/backup/binlog/archive/archiver.ts";
import type { Gtid, GtidState, BinlogFormat } from "../../../../../../agent/backup/binlog/archive/format.ts";
import { ArchiveRecovery } from "../../../../../../agent/backup/binlog/archive/recovery.ts";
import { primaryServerId } from "../../../../../../agent/engine/binlog/replication/server-id.ts";
import { MARIADB_LOG } from "../../../../../../agent/backup/mariadb/archive.ts";
import { MYSQL_LOG } from "../../../../../../agent/backup/mysql/archive.ts";
import { buildMarkerUuid } from "../../../../../../agent/engine/mysql/gtid.ts";

export const SYSTEM_ID = "7";
export type EngineName = "mariadb" | "mysql";

export interface Written {
  gtid: Gtid;
  timeline: number;
  wallMs: number;
  /** Only this transaction has it. */
  row: string;
}

export function event(type: number, body: Buffer, { server = 1, wallMs = 0 } = {}): Buffer {
  const bytes = Buffer.concat([Buffer.alloc(19), body, Buffer.alloc(4)]);
  bytes.writeUInt32LE(Math.floor(wallMs / 1_000));
  bytes.writeUInt8(type, 4);
  bytes.writeUInt32LE(server, 5);
  bytes.writeUInt32LE(bytes.length, 9);
  bytes.writeUInt32LE(crc32(bytes.subarray(0, -4)), bytes.length - 4);
  return bytes;
}

export function bytesOf(engine: EngineName, { gtid, wallMs, row }: Written): Buffer {
  const rest = Buffer.concat([event(30, Buffer.from(`<<${row}>>`)), event(16, Buffer.alloc(8))]);
  const body = Buffer.alloc(58);
  if (engine === "mariadb") {
    const [domain = 0, server = 0] = gtid.source.split("-").map(Number);
    body.writeUInt32LE(domain, body.writeBigUInt64LE(BigInt(gtid.number)));
    return Buffer.concat([event(162, body, { server, wallMs }), rest]);
  }
  body.write(gtid.source.replaceAll("-", ""), 1, "hex");
  body.writeBigUInt64LE(BigInt(gtid.number), 17);
  body.writeBigUInt64LE(BigInt(wallMs) * 1_000n, 42);
  body.writeBigUInt64LE(BigInt(23 + body.length + rest.length), body.writeUInt8(254, 49));
  return Buffer.concat([event(33, body), rest]);
}

export class Member {
  log: Written[] = [];
  files: { path: string; after: number }[] = [];
  archiver!: Archiver;
  readonly name: string;
  readonly #world: World;
  #made = 0;

  constructor(world: World, name: string) {
    [this.#world, this.name] = [world, name];
    this.rotate();
  }

  get timeline(): number {
    return this.log.at(-1)?.timeline ?? 1;
  }

  get index(): string {
    return join(this.#world.directory, `${this.name}.index`);
  }

  async restartAgent(): Promise<void> {
    await (this.archiver as Archiver | undefined)?.close();
    const { backupDirectory, format, isCompressed, canAppend } = this.#world;
    const options = { backupDirectory, format, isCompressed, host: this.name, systemId: SYSTEM_ID, canAppend };
    this.archiver = new Archiver({ ...options, fileBytes: this.#world.fileBytes, onProgress: () => {} });
  }

  append(written: Written): void {
    this.log.push(written);
    appendFileSync(this.files.at(-1)!.path, bytesOf(this.#world.engine, written));
  }

  rotate(): void {
    const path = join(this.#world.directory, `${this.name}.${(this.#made += 1)}`);
    const state = event(this.#world.format.stateEvent.type, this.#world.stateOf(this.log).encode());
    writeFileSync(path, Buffer.concat([Buffer.from("\xfebin", "latin1"), event(15, Buffer.alloc(80, 1)), state]));
    this.files.push({ path, after: this.log.length });
    this.purge(0);
  }

  purge(count = this.files.length - 1): void {
    for (const { path } of this.files.splice(0, count)) rmSync(path);
    writeFileSync(this.index, this.files.map(({ path }) => `${path}\n`).join(""));
  }

  rebuildFrom(log: readonly Written[]): void {
    this.log = [...log];
    this.rotate();
    this.purge();
  }

  round(kind: "primary" | "other"): Promise<RoundResult> {
    const { backups, directory } = this.#world;
    const began = this.log.findIndex(({ timeline }) => timeline === this.timeline);
    const before = this.#world.stateOf(this.log.slice(0, Math.max(0, began)));
    return this.archiver.round({
      systemId: SYSTEM_ID,
      log: { index: this.index, dataDirectory: directory, unlogged: "" },
      timeline: { timeline: this.timeline, position: before.position },
      role:
        kind === "primary"
          ? { kind, currentWallMs: this.#world.tick() }
          : { kind, trustedTo: Infinity, isStreaming: false, isUrgent: true },
      backups,
    });
  }

  /** Rounds, until nothing more is copied. */
  async settle(kind: "primary" | "other"): Promise<RoundResult> {
    for (let rounds = 0; rounds < 500; rounds += 1) {
      const result = await this.round(kind);
      if (!result.hasMore) return result;
    }
    throw new Error(`${this.name} copies without end`);
  }
}

export class World {
  readonly directory = mkdtempSync(join(tmpdir(), "archive-"));
  readonly backupDirectory = join(this.directory, "backups");
  readonly archive = join(this.backupDirectory, "archive", SYSTEM_ID);
  readonly backups: (KnownBackup & { log: Written[] })[] = [];
  readonly engine: EngineName;
  readonly format: BinlogFormat;
  readonly isCompressed: boolean;
  /** False makes the directory behave like a bucket. */
  readonly canAppend: boolean;
  readonly fileBytes: number;
  readonly recovery: ArchiveRecovery;
  readonly members: Member[] = [];
  #timeline = 1;
  #wallMs = 1_700_000_000_000;

  private constructor(engine: EngineName, { isCompressed = false, canAppend = true, fileBytes = 700 }) {
    [this.engine, this.isCompressed, this.canAppend, this.fileBytes] = [engine, isCompressed, canAppend, fileBytes];
    this.format = engine === "mariadb" ? MARIADB_LOG : MYSQL_LOG;
    this.recovery = new ArchiveRecovery(this.backupDirectory, this.format);
    mkdirSync(this.backupDirectory);
  }

  static async make(engine: EngineName, options = {}): Promise<World> {
    const world = new World(engine, options);
    for (const name of ["a", "b", "c"]) world.members.push(new Member(world, name));
    for (const member of world.members) await member.restartAgent();
    return world;
  }

  async end(): Promise<void> {
    for (const { archiver } of this.members) await archiver.close();
    rmSync(this.directory, { recursive: true });
  }

  tick(): number {
    return (this.#wallMs += 1_000);
  }

  get paths(): string[] {
    const names = readdirSync(this.archive).filter((name) => /\.binlog(?:\.zst)?$/.test(name));
    return names.toSorted().map((name) => join(this.archive, name));
  }

  stateOf(log: readonly Written[]): GtidState {
    const state = this.format.parse("", SYSTEM_ID);
    for (const { gtid } of log) state.add(gtid);
    return state;
  }

  /** The next transaction of a primary. */
  next({ log, timeline: own }: Member, timeline = own): Written {
    const uuid = `00000000-0000-0000-0000-${String(timeline).padStart(12, "0")}`;
    const number = this.stateOf(log).position + 1;
    const gtid =
      this.engine === "mariadb"
        ? { source: `0-${primaryServerId(timeline)}`, number }
        : timeline === own
          ? { source: uuid, number: log.filter((each) => each.gtid.source === uuid).length + 1 }
          : { source: buildMarkerUuid(SYSTEM_ID, timeline), number };
    const wallMs = this.tick();
    return { gtid, timeline, wallMs, row: `${timeline}/${number}@${wallMs}` };
  }

  write(primary: Member, count = 1): void {
    for (let made = 0; made < count; made += 1) primary.append(this.next(primary));
  }

  promote(member: Member): void {
    member.append(this.next(member, (this.#timeline += 1)));
  }

  /** A member that has diverged is rebuilt. */
  follow(member: Member, primary: Member, count = Infinity): void {
    if (member.log.some((each, at) => primary.log[at] !== each)) return member.rebuildFrom(primary.log);
    for (const written of primary.log.slice(member.log.length, member.log.length + count)) member.append(written);
  }

  backUp({ log }: Member): World["backups"][number] {
    const path = join(this.backupDirectory, `backup-${this.tick()}`);
    mkdirSync(path);
    const backup = { path, gtids: this.stateOf(log).text(), wallMs: this.tick(), log: [...log] };
    this.backups.push(backup);
    return backup;
  }

  /** The rows behind a backup that a recovery applies. */
  async replay(start: { gtids: string }, untilWallMs?: number) {
    const plan = await this.recovery.plan({ gtids: start.gtids, systemId: SYSTEM_ID });
    const into = join(this.directory, "fetched");
    const rows: string[] = [];
    let { gtids } = start;
    for (const file of plan.files) {
      const fetched = await this.recovery.fetch(file, { gtids, into, untilWallMs });
      rows.push(...(readFileSync(into, "latin1").match(/(?<=<<)[\w/@]+(?=>>)/g) ?? []));
      ({ gtids } = fetched);
      if (fetched.isReached) break;
    }
    return { ...plan, rows };
  }
}

export function rowsOf(log: readonly Written[]): string[] {
  return log.map(({ row }) => row);
}
