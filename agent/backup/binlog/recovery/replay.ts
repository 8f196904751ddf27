/**
 * Replays the archive with the server's own replication applier, by putting each file in place of a relay log. This
 * needs no client program, keeps the GTIDs, and has no limit on the size of a transaction.
 *
 * The files are cut off at the target time beforehand, because `START REPLICA UNTIL` cannot stop at a time.
 */
import { basename, join } from "node:path";
import { type LastTransaction, formatRecoveryTime } from "#shared/domain/recovery.ts";
import { runScript } from "../../../os/job.ts";
import { until } from "../../../os/wait.ts";
import { RecoveryFailure } from "../../recovery/driver.ts";
import type { Archive } from "../archive/read.ts";
import { quoteString, type Row, columnText } from "../../../engine/binlog/connection/connection.ts";
import type { EmptiedTable } from "../../../engine/binlog/rebuild/tables.ts";
import { describeApplierError } from "../../../engine/binlog/replication/applier-error.ts";
import { replicaStatus } from "../../../engine/binlog/replication/status.ts";
import { IGNORE_TABLE_HINT } from "./options.ts";
import type { RecoveryServer } from "./server.ts";
import { clearStrictMode } from "./strict-mode.ts";
import type { ArchivedFile, FetchResult } from "../archive/recovery.ts";

const POLL_EVERY_MS = 20;
const KEY_NOT_FOUND = 1_032;
const OPTION_IGNORED = 1_618;

export interface ReplayOptions {
  archive: Archive;
  files: readonly ArchivedFile[];
  /** The server's position before the replay. */
  gtids: string;
  /** Nothing from this time on is applied. */
  untilWallMs: number | undefined;
  /** The tables whose rows the backup does not contain. */
  emptied: readonly EmptiedTable[];
}

/**
 * Applies the archived files in order, and returns the final GTIDs and the last transaction. Fails with `ended-early`
 * unless the server reaches the last transaction that was to be applied. Spec: BACKUP-6
 */
export async function replay(
  server: RecoveryServer,
  { archive, files, gtids: start, untilWallMs, emptied }: ReplayOptions,
): Promise<{ gtids: string; last: LastTransaction | null }> {
  const applier = new Applier(server, emptied);
  const totalBytes = files.reduce((sum, file) => sum + file.bytes, 0);
  let [gtids, bytes] = [start, 0];
  let last: FetchResult["last"] = null;
  const fetch = (index: number): Promise<FetchResult> | null => {
    const file = files[index];
    if (!file) return null;
    const fetching = archive.fetch(file, { gtids, into: applier.nextFile, ...(untilWallMs && { untilWallMs }) });
    const result = fetching.catch((error: Error) => {
      server.work.job.signal.throwIfAborted();
      throw new RecoveryFailure("ended-early", error.message, suggestEarlierTime(last));
    });
    // The promise is awaited only after the previous file is applied. Until then, a rejection must not count as
    // unhandled.
    result.catch(() => {});
    return result;
  };
  for (let index = 0, pending = fetch(0); pending; index += 1) {
    const fetched: FetchResult = await pending;
    const detail = last ? `up to ${formatRecoveryTime(last.wallMs)}` : "";
    server.work.onProgress({ step: "replaying", detail, bytes, totalBytes });
    if (fetched.count > 0) await applier.begin();
    gtids = fetched.gtids;
    pending = fetched.isReached ? null : fetch(index + 1);
    if (fetched.count > 0) await applier.waitUntilApplied(gtids, suggestEarlierTime(last));
    last = fetched.last ?? last;
    bytes += files[index]?.bytes ?? 0;
  }
  await applier.end();
  return { gtids, last: last && { id: last.gtid, committedWallMs: last.wallMs } };
}

function suggestEarlierTime(last: FetchResult["last"]): string {
  return last
    ? `times up to ${formatRecoveryTime(last.wallMs)} can be recovered`
    : "choose an earlier time, or another backup";
}

class Applier {
  /** The path at which the next file must be written. */
  readonly nextFile: string;
  readonly #server: RecoveryServer;
  readonly #emptied: ReplayOptions["emptied"];
  readonly #ignored: string[] = [];

  constructor(server: RecoveryServer, emptied: ReplayOptions["emptied"]) {
    this.#server = server;
    this.#emptied = emptied;
    this.nextFile = join(server.files.relay, "next");
  }

  /**
   * Starts applying the next file. It rotates the relay log, and moves the file over the previous relay log, which the
   * index still lists.
   */
  async begin(): Promise<void> {
    const server = this.#server;
    await server.query("STOP REPLICA");
    await server.query("FLUSH LOCAL RELAY LOGS");
    const script = 'used=$(tail -n 2 "$1" | head -n 1) && mv -T "$2" "$used" && echo "$used"';
    const used = await runScript(server.work.job, script, [join(server.files.relay, "relay.index"), this.nextFile]);
    await server.query(server.dialect.applyFrom(quoteString(basename(used.trim()))));
    await server.query("START REPLICA SQL_THREAD");
  }

  async waitUntilApplied(gtids: string, remedy: string): Promise<void> {
    const server = this.#server;
    const { signal } = server.work.job;
    const end = await until({ everyMs: POLL_EVERY_MS, signal }, async () => {
      const status = (await replicaStatus((sql) => server.query(sql))) ?? {};
      if (status["Slave_SQL_Running"] !== "Yes") return !(await this.#tryResume(status)) && status;
      return columnText(status["Slave_SQL_Running_State"]).includes("has read all relay log") && status;
    });
    const position = await server.position();
    const error = columnText(end?.["Last_SQL_Error"]);
    if (error === "" && server.dialect.isSame(position, gtids)) return;
    const problem = `the replay has stopped at ${formatGtids(position)}, before ${formatGtids(gtids)}`;
    if (error === "") throw new RecoveryFailure("ended-early", problem, remedy);
    const why = describeApplierError(Number(end?.["Last_SQL_Errno"]), error);
    throw new RecoveryFailure("ended-early", `${problem} (error ${why})`, `${remedy}; ${IGNORE_TABLE_HINT}`);
  }

  async end(): Promise<void> {
    await this.#server.query("STOP REPLICA");
    await this.#server.query("RESET REPLICA ALL");
    await this.#server.work.job.run(["rm", "-f", this.nextFile]);
  }

  /** Restarts a stopped applier if the recovery itself caused its error. Returns whether it did. */
  async #tryResume(status: Row): Promise<boolean> {
    const server = this.#server;
    const code = Number(status["Last_SQL_Errno"]);
    const relayLog = join(server.files.relay, basename(columnText(status["Relay_Log_File"])));
    const isFixed =
      code === OPTION_IGNORED
        ? await clearStrictMode(server.work.job, relayLog, Number(status["Relay_Log_Pos"]))
        : code === KEY_NOT_FOUND && (await this.#tryIgnoreEmptiedTable(status));
    if (isFixed) await server.query("START REPLICA SQL_THREAD");
    return isFixed;
  }

  /**
   * Makes the applier ignore a table whose rows the backup does not contain, and returns whether it did. Changes to
   * such rows cannot be applied, and that must not prevent the recovery of all other tables.
   */
  async #tryIgnoreEmptiedTable(status: Row): Promise<boolean> {
    const server = this.#server;
    const table = / event on table (.+?); /s.exec(columnText(status["Last_SQL_Error"]))?.[1];
    if (!table || this.#ignored.includes(table)) return false;
    // The table is ignored if its name is among those without rows in the backup, or if it has one of their storage
    // engines or MEMORY. The engine matters because the table may have been created or renamed since the backup. The
    // name matters because a table that was converted to another engine still lacks its rows.
    const engines = ["MEMORY", ...new Set(this.#emptied.map(({ engine }) => engine))];
    const [found] = await server.query(
      `SELECT 1 FROM information_schema.tables
        WHERE engine IN (${engines.map((engine) => quoteString(engine)).join()})
          AND CAST(CONCAT(table_schema, '.', table_name) AS BINARY) = CAST(${quoteString(table)} AS BINARY)`,
    );
    if (!found && !this.#emptied.some(({ name }) => name === table)) return false;
    if (this.#ignored.length === 0)
      this.#ignored.push(...columnText(status["Replicate_Ignore_Table"]).split(",").filter(Boolean));
    this.#ignored.push(table);
    server.work.job.warn(
      `the backup has no rows of ${table}, so its changes after ${formatGtids(await server.position())} are left out, DDL too`,
    );
    await server.query(server.dialect.ignore(this.#ignored));
    return true;
  }
}

export function formatGtids(gtids: string): string {
  return gtids.replaceAll(/\s/g, "") || "no GTID";
}
