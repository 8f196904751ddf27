/** Tracks a primary's unlogged tables that have rows, because every switch, failover and restart empties them. Spec: LOSS-4 */
import { stat } from "node:fs/promises";
import { basename, dirname, join } from "node:path";
import type { UnloggedTables } from "#shared/domain/messages.ts";
import { Deadline } from "../../../os/deadline.ts";
import type { ServerConnection } from "../connection/connection.ts";
import { listInitForks } from "./tables.ts";
import { MAX_HEALTH_REPORT } from "#shared/domain/wire/limits.ts";

const MAX_NAMES = 8;
const TIMEOUT_MS = 2_000;
/** With many files a search is repeated less often, so that it takes only about `share` of the time. */
const SEARCH = { everyMs: 2_000, atLeastEveryMs: 10_000, share: 0.02 };
/** Unlike `pg_relation_size`, this waits for no lock. */
const TABLES_SQL = `SELECT format('%I.%s', current_database(), oid::regclass) AS name, count(*) OVER ()::int AS count
  FROM pg_class WHERE relpersistence = 'u' AND relkind = 'r' AND (pg_stat_file(pg_relation_filepath(oid), true)).size > 0
  ORDER BY 1 LIMIT ${MAX_NAMES}`;

export class UnloggedWatch {
  tables: UnloggedTables | undefined;
  readonly #dataDirectory: string;
  readonly #server: ServerConnection;
  /** The files that `tables` was read for. The server is queried only when they change. */
  #files = "";
  #pause = new Deadline(0);
  #searching: Promise<void> | null = null;

  constructor(dataDirectory: string, server: ServerConnection) {
    this.#dataDirectory = dataDirectory;
    this.#server = server;
  }

  get isDue(): boolean {
    return this.#pause.isExpired && this.#searching === null;
  }

  /** Call this on a standby, whose unlogged tables are empty. */
  forget(): void {
    [this.tables, this.#files, this.#pause] = [undefined, "", new Deadline(0)];
  }

  /** Resolves when a search has ended that began after this call. */
  async search(): Promise<void> {
    await this.#searching?.catch(() => {});
    await (this.#searching ??= this.#search().finally(() => (this.#searching = null)));
  }

  async #search(): Promise<void> {
    const startMs = performance.now();
    const files: string[] = [];
    for (const fork of await listInitForks(this.#dataDirectory, Infinity))
      if ((await stat(join(this.#dataDirectory, fork.replace("_init", ""))).catch(() => null))?.size) files.push(fork);
    const pauseMs = Math.min(SEARCH.atLeastEveryMs, (performance.now() - startMs) / SEARCH.share);
    this.#pause = new Deadline(Math.max(SEARCH.everyMs, pauseMs));
    if (files.join() === this.#files) return;
    const oids = new Set(files.map((file) => basename(dirname(file))));
    const sql = `SELECT datname FROM pg_database WHERE datallowconn AND oid = ANY ('{${[...oids].join()}}') ORDER BY 1`;
    const found: UnloggedTables = { count: 0, names: [] };
    for (const { datname } of await this.#server.clone().queryOnce(sql, TIMEOUT_MS)) {
      const unknown = [{ name: `those of database ${String(datname)}`, count: 1 }];
      const rows = await this.#server
        .clone(String(datname))
        .queryOnce(TABLES_SQL, TIMEOUT_MS)
        .catch(() => unknown);
      found.count += Number(rows[0]?.count ?? 0);
      found.names.push(...rows.map(({ name }) => String(name).slice(0, MAX_HEALTH_REPORT.name)));
    }
    this.#files = files.join();
    this.tables = found.count > 0 ? { ...found, names: found.names.slice(0, MAX_NAMES) } : undefined;
  }
}
