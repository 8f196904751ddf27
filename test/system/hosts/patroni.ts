/** Debian's Patroni on db1 and db2, with etcd and an application on mon1. */
import { spawn, type ChildProcess } from "node:child_process";
import { cpSync } from "node:fs";
import { join } from "node:path";
import { createInterface } from "node:readline";
import type { Machine } from "../../support/harness/hosts/machine.ts";
import { ROOT } from "../../support/harness/hosts/page.ts";
import { ETCD, patroniInstallation, patroniPackages } from "../../support/harness/hosts/patroni.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { Company } from "./company.ts";

export const PATRONICTL = "patronictl -c /etc/patroni/17-main.yml";
export const UNIT = "patroni@17-main";

/** Only Patroni's store has these. It passes the first on the server's command line. */
const STORED = `
dcs.update(ttl=20, loop_wait=2, retry_timeout=5, primary_start_timeout=0)
dcs["postgresql"]["parameters"] = {"max_connections": 137, "work_mem": "7MB", "shared_buffers": "16MB", "wal_keep_size": "256MB",
  "checkpoint_completion_target": 0}
dcs["postgresql"]["pg_hba"].append("host all app,rewinder 10.77.0.0/24 scram-sha-256")
config["postgresql"]["pgpass"] = "/tmp/pgpass"
config["postgresql"]["authentication"]["rewind"] = {"username": "rewinder", "password": "secret"}`;

export function sql(host: Machine, statement: string, database = "postgres"): Promise<string> {
  return host.type(`cd /; runuser -u postgres -- psql -XAtq -v ON_ERROR_STOP=1 ${database}`, statement);
}

export class PatroniCompany extends Company {
  /** What the application has had acknowledged. */
  readonly rows: { id: number; session: string }[] = [];
  #writer: ChildProcess | null = null;
  #onRest = (): void => {};

  constructor() {
    super("postgres");
    this.hosts.all.splice(3);
  }

  async install(): Promise<void> {
    const { mon1, db1, db2 } = this.at;
    cpSync(patroniPackages(), this.hosts.share, { recursive: true });
    await this.powerOn();
    await Promise.all([mon1.type(ETCD), ...[db1, db2].map((host) => host.type(patroniInstallation(host, STORED)))]);
    await db1.type(`systemctl enable --now ${UNIT}`);
    await this.shows(db1, `${PATRONICTL} list`, /db1 .*Leader .*running/);
    await sql(db1, "CREATE ROLE app LOGIN PASSWORD 'secret'; CREATE DATABASE app OWNER app;");
    await sql(db1, "SET ROLE app; CREATE TABLE t (id int PRIMARY KEY);", "app");
    await db2.type(`systemctl enable --now ${UNIT}`);
    await this.patroniHas("db1", "db2");
    const program = [join(ROOT, "scripts/run.mjs"), join(import.meta.dirname, "patroni-writer.ts")];
    const words = [`--net=/run/netns/${mon1.namespace}`, process.execPath, ...program, db1.address, db2.address];
    const writer = spawn("nsenter", words, { stdio: ["pipe", "pipe", "inherit"] });
    this.#writer = writer;
    createInterface({ input: writer.stdout }).on("line", (line) => {
      const [id, session = ""] = line.split(" ");
      if (line === "resting") this.#onRest();
      else this.rows.push({ id: Number(id), session });
    });
    await this.session();
  }

  async withoutWrites(deed: () => Promise<unknown>): Promise<void> {
    await new Promise<void>((resolve) => {
      this.#onRest = resolve;
      this.#writer?.stdin?.write("\n");
    });
    await deed();
    this.#writer?.stdin?.write("\n");
  }

  patroniHas(leader: string, replica: string): Promise<void> {
    const both = new RegExp(
      `^(?=[^]*${leader} .*Leader .*running)(?=[^]*${replica} .*(Replica|Sync Standby) .*streaming)`,
    );
    return this.shows(this.at.db1, `${PATRONICTL} list`, both);
  }

  /** Waits until the application has written more, and returns its session. */
  session(): Promise<string> {
    const wanted = this.rows.length + 10;
    return until("the application's writes", { deadlineMs: 120_000, everyMs: 50 }, () =>
      this.rows.length >= wanted ? (this.rows.at(-1)?.session ?? "") : notYet(`${this.rows.length} rows`),
    );
  }

  /** The acknowledged rows that the server lacks on which the application writes now. */
  async lostRows(): Promise<number[]> {
    const session = await this.session();
    const rows = this.rows.map(({ id }) => id);
    const primary = session.startsWith(`${this.at.db1.address}/`) ? this.at.db1 : this.at.db2;
    const stored = new Set((await sql(primary, "SELECT id FROM t", "app")).split("\n").map(Number));
    return rows.filter((id) => !stored.has(id));
  }

  override async remove(): Promise<void> {
    this.#writer?.stdin?.end();
    await super.remove();
  }
}
