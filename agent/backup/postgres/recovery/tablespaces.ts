/**
 * Redirects tablespaces that are created during a replay. PostgreSQL replays a `CREATE TABLESPACE` record in the
 * directory that it names, and no setting maps that elsewhere. On a spare host the directory is missing. On a member's
 * host it holds the member's own files, which the replay would overwrite.
 *
 * So the record is edited in the recovery's copy of the WAL. Its path is replaced with the name of a symbolic link,
 * which is short enough to fit into any such record.
 *
 * A mount namespace would need privileges that containers and the server's account lack, and the recovered server would
 * keep depending on it.
 */
import { join } from "node:path";
import { parseLsn } from "#shared/domain/position.ts";
import { runScript } from "../../../os/job.ts";
import { parseSegmentNumber } from "../../../engine/postgres/archive/lineage.ts";
import { crc32c } from "../../../engine/postgres/files/crc32c.ts";
import type { WalFetcher } from "./fetch.ts";
import { TABLESPACES } from "./prepare.ts";
import type { PostgresRecoveryServer } from "./server.ts";

const CREATED = /len \(rec\/tot\): *\d+\/ *(\d+),.*? lsn: ([0-9A-F]+\/[0-9A-F]+),.*? desc: CREATE (\d+) "\//g;
const HEADER_BYTES = 24;
const CHECKSUM_AT = 20;
const PAGE_HEADER_BYTES = { first: 40, other: 24 };
/**
 * The lengths of the headers before a record's main data, by their first byte. The main data directly follows a header
 * of type 254 or 255.
 */
const DATA_HEADER_BYTES: Record<number, number> = { 252: 5, 253: 3, 254: 5, 255: 2 };
const OID_BYTES = 4;
/**
 * Link names are two base-36 digits, starting at `a0`. They must fit in place of any path, and the shortest possible
 * path has two characters.
 */
const FIRST_NAME = 10 * 36;

/**
 * Creates the link in two places: the server resolves the name from the data directory, and then makes it the target of
 * a link in `pg_tblspc`.
 */
const LINK = `set -e; cd "$1/data"; target=$(readlink -e "pg_tblspc/$2") || target="$1/${TABLESPACES}/$2"
  mkdir -p "$target"; ln -sT "$target" "$3"; ln -sT "$target" "pg_tblspc/$3"`;
const UNLINK = `set -e; cd "$1/data"; shift; for name; do
    for link in pg_tblspc/*; do test "$(readlink "$link")" != "$name" || ln -sfT "$(readlink "$name")" "$link"; done
    rm "$name" "pg_tblspc/$name"
  done`;

export interface WalGeometry {
  segmentBytes: number;
  pageBytes: number;
}

export class TablespaceRedirector {
  readonly #server: PostgresRecoveryServer;
  readonly #fetcher: WalFetcher;
  readonly #geometry: WalGeometry;
  readonly #names = new Map<string, string>();

  constructor(server: PostgresRecoveryServer, fetcher: WalFetcher, geometry: WalGeometry) {
    this.#server = server;
    this.#fetcher = fetcher;
    this.#geometry = geometry;
  }

  /**
   * If the server exited because a segment that creates a tablespace was withheld, this rewrites the records and
   * returns true. The replay can then continue.
   */
  async redirect(): Promise<boolean> {
    const { job, paths } = this.#server.work;
    const withheld = await this.#fetcher.takeWithheld();
    if (!withheld) return false;
    const records = new Map(
      [...withheld.records.matchAll(CREATED)].map(([, length, lsn = "", oid = ""]) => [lsn, { length, oid }]),
    );
    if (records.size === 0) throw new Error(`pg_waldump has failed on ${withheld.files[0]}`);
    for (const [lsn, { length, oid }] of records) {
      const known = this.#names.get(oid);
      const name = known ?? (FIRST_NAME + this.#names.size).toString(36);
      if (known === undefined) await runScript(job, LINK, [paths.directory, oid, name]);
      this.#names.set(oid, name);
      await this.#rewrite(this.#locateFragments(Number(parseLsn(lsn)), Number(length), withheld.files), name);
    }
    return true;
  }

  /** Makes the links in `pg_tblspc` point directly to their directories. The server must be stopped. */
  async finalizeLinks(): Promise<void> {
    const { job, paths } = this.#server.work;
    if (this.#names.size > 0) await runScript(job, UNLINK, [paths.directory, ...this.#names.values()]);
  }

  /** Locates the fragments of a record, which page headers may split. */
  #locateFragments(begin: number, length: number, files: string[]): { path: string; offset: number; bytes: number }[] {
    const { segmentBytes, pageBytes } = this.#geometry;
    const fragments = [];
    for (let [at, left] = [begin, length]; left > 0;) {
      if (at % pageBytes === 0) at += at % segmentBytes === 0 ? PAGE_HEADER_BYTES.first : PAGE_HEADER_BYTES.other;
      const bytes = Math.min(left, pageBytes - (at % pageBytes));
      const number = Math.floor(at / segmentBytes);
      const file = files.find((each) => parseSegmentNumber(each, this.#geometry) === number) ?? "";
      fragments.push({ path: join(this.#fetcher.directory, file), offset: at % segmentBytes, bytes });
      [at, left] = [at + bytes, left - bytes];
    }
    return fragments;
  }

  async #rewrite(fragments: { path: string; offset: number; bytes: number }[], name: string): Promise<void> {
    const { job } = this.#server.work;
    const parts: Buffer[] = [];
    for (const { path, offset, bytes } of fragments) {
      const hex = await job.run(["od", "-An", "-v", "-tx1", `-j${offset}`, `-N${bytes}`, path]);
      parts.push(Buffer.from(hex.replaceAll(/\s/g, ""), "hex"));
    }
    let record = withPath(Buffer.concat(parts), name);
    for (const { path, offset, bytes } of fragments) {
      const script = 'echo "$1" | base64 -d | dd of="$2" bs=1 seek="$3" conv=notrunc status=none';
      await runScript(job, script, [record.subarray(0, bytes).toString("base64"), path, String(offset)]);
      record = record.subarray(bytes);
    }
  }
}

function withPath(record: Buffer, path: string): Buffer {
  const checksum = () => crc32c(record.subarray(0, CHECKSUM_AT), crc32c(record.subarray(HEADER_BYTES)));
  let at = HEADER_BYTES;
  for (let kind = 0; kind < 254 && at < record.length; at += DATA_HEADER_BYTES[kind] ?? record.length)
    kind = record[at] ?? 0;
  at += OID_BYTES;
  if (checksum() !== record.readUInt32LE(CHECKSUM_AT) || record[at] !== 0x2f || at + path.length >= record.length)
    throw new Error("the WAL record that creates a tablespace is not understood: recover from a backup made after it");
  record.fill(0, at).write(path, at, "latin1");
  record.writeUInt32LE(checksum(), CHECKSUM_AT);
  return record;
}
