/** What a run does with the data between episodes and after them: writes that no fault may meet, and recoveries to a time. */
import type { RestoreOutcome } from "#shared/domain/recovery.ts";
import type { Machine } from "../../support/harness/hosts/machine.ts";
import { queryAsRoot } from "../../support/harness/hosts/mysql.ts";
import { until } from "../../support/harness/until.ts";
import type { Random } from "../../sim/simulator/random.ts";
import { RETENTION_MS } from "./backups.ts";
import { contentsOf } from "./contents.ts";
import { DATABASES, insert } from "./database.ts";
import type { Dataservice } from "./dataservice.ts";
import { type Entry, FIRST_ID_AT_REST, type Span, type Write } from "./history.ts";
import { identify, type Query, withSession } from "../../support/harness/hosts/session.ts";

interface Means {
  random: Random;
  now: () => number;
  note: (entry: Entry) => void;
  say: (text: string) => void;
}

const INTO = "/var/tmp/recovered";
/** `archive_timeout`, and the agent's next look. */
const ARCHIVE_LAG_MS = 80_000;
const ARCHIVE_NOW = 'runuser -u postgres -- psql -c "SELECT pg_current_xact_id()" -c "SELECT pg_switch_wal()"';

export class Auditor {
  readonly #service: Dataservice;
  readonly #means: Means;
  #lastId = FIRST_ID_AT_REST;

  constructor(service: Dataservice, means: Means) {
    [this.#service, this.#means] = [service, means];
  }

  /** Does the writes that a crash could damage, and has every member put them on its disk. False if there are none. */
  async writeAtRest(): Promise<boolean> {
    const { engine, members } = this.#service;
    const { now, note } = this.#means;
    const { atRest } = DATABASES[engine];
    if (atRest.length === 0) return false;
    const on = <T>(host: Machine, work: (query: Query) => Promise<T>) =>
      withSession(engine, { path: host.pathOf("/run/mysqld/mysqld.sock") }, work);
    await on(await this.#service.primary(), async (query) => {
      const identity = await identify(engine, query);
      for (const write of [...atRest, (id: number) => [insert("keyless", id)]]) {
        const [id, sentMs] = [(this.#lastId += 1), now()];
        for (const sql of write(id)) await query(sql);
        if (!write(id).join().includes("brief_"))
          note({ kind: "write", via: identity.server, id, sentMs, atMs: now(), wallMs: Date.now(), ...identity });
      }
    });
    const settle = async (host: Machine): Promise<void> => {
      await until(`the last row on ${host.name}`, { deadlineMs: 60_000, everyMs: 200 }, async () => {
        const rows = await on(host, (query) => query(`SELECT 1 FROM keyless WHERE id = ${this.#lastId}`)).catch(
          () => [],
        );
        return rows.length > 0;
      });
      await queryAsRoot(host, "FLUSH LOCAL TABLES");
      await host.type("sync -f /");
    };
    await Promise.all(members.map(settle));
    return true;
  }

  async recoverMeanwhile(writes: readonly Write[]): Promise<void> {
    await this.#recoverWithin(spanOf(writes, Date.now() - ARCHIVE_LAG_MS), 1);
  }

  /** The clients have stopped. */
  async recoverInTheEnd(writes: readonly Write[], count: number): Promise<void> {
    if (this.#service.engine === "postgres") await (await this.#service.primary()).type(ARCHIVE_NOW);
    await this.#recoverWithin(spanOf(writes, Infinity), count);
    await this.#recover("latest");
  }

  async #recoverWithin(wanted: Span, count: number): Promise<void> {
    const { random, now, note } = this.#means;
    let shown: Span[] = [];
    await until("the archive", { deadlineMs: ARCHIVE_LAG_MS, everyMs: 2_000 }, async () => {
      const { archive } = JSON.parse(await this.#service.rex("--json backups")) as { archive?: { windows: Span[] } };
      shown = archive?.windows ?? [];
      return shown.some(({ toWallMs }) => toWallMs >= wanted.toWallMs);
    }).catch(() => {});
    note({ kind: "windows", atMs: now(), shown, wanted });
    // MariaDB's log has whole seconds.
    const unitMs = this.#service.engine === "mariadb" ? 1_000 : 1;
    const [first, last] = [Math.ceil(wanted.fromWallMs / unitMs), Math.floor(wanted.toWallMs / unitMs)];
    for (let done = 0; done < count; done += 1) await this.#recover(random.whole(first, last) * unitMs);
  }

  /** On any member that has the backup's keys. */
  async #recover(to: number | "latest"): Promise<void> {
    const { random, now, note, say } = this.#means;
    const [time, toWallMs] = to === "latest" ? [to, Date.now()] : [new Date(to).toISOString(), to];
    const hosts = random.shuffled(this.#service.members);
    for (const host of hosts) {
      say(`recovery to ${time} on ${host.name}`);
      const restore = `rex --json backup restore --to ${time} --into ${INTO}`;
      const { status, output } = await host.run(`${restore} 2>/tmp/said || { cat /tmp/said; false; }`);
      if (status !== 0 && output.includes("keyring") && host !== hosts.at(-1)) continue;
      const result =
        status === 0 ? await this.#read(host, JSON.parse(output) as RestoreOutcome) : { why: output.trim() };
      if ("why" in result) say(`  ${result.why}`);
      return note({ kind: "recovery", atMs: now(), host: host.name, toWallMs, ...result });
    }
  }

  async #read(host: Machine, { socket, advice }: RestoreOutcome): Promise<{ ids: number[] } | { why: string }> {
    const { engine } = this.#service;
    try {
      const { ids } = await withSession(engine, { path: host.pathOf(socket) }, (query) => contentsOf(engine, query));
      return { ids };
    } catch (error) {
      return { why: `the recovered server cannot be read: ${String(error)}` };
    } finally {
      await host.type(`${advice.stop.join("\n")}\nrm -rf ${INTO}`);
    }
  }
}

/** The moments up to `toWallMs` at which clients have written, and that the retention keeps. */
function spanOf(writes: readonly Write[], toWallMs: number): Span {
  const [first, last] = [writes[0], writes.at(-1)];
  if (!first || !last) throw new Error("no write was acknowledged");
  return {
    fromWallMs: Math.max(first.wallMs, Date.now() - RETENTION_MS),
    toWallMs: Math.min(toWallMs, last.wallMs - (last.atMs - last.sentMs) - 1_000),
  };
}
