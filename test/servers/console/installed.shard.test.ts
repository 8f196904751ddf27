/** Three servers from Debian's packages, with everything that a company has switched on, get Interrex while they serve. */
import { readdirSync } from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, test } from "vitest";
import type { Status } from "#shared/protocol/api.ts";
import type { Client } from "../../../cli/client.ts";
import { clientFor, RealCoordinator } from "../../support/harness/coordinator.ts";
import { RealHost } from "../../support/harness/host.ts";
import { fixedPorts } from "../../support/harness/ports.ts";
import { runRex } from "../../support/harness/rex.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { clearDirectory, makeTempdir } from "../../support/harness/tempdir.ts";
import {
  queryShop,
  asPostgres,
  baseBackup,
  createCompany,
  PASSWORD,
  restore,
  subscribe,
  type Company,
} from "../../support/servers/company.ts";
import { BIN, hasPackages, type PackagedServer } from "../postgres/packaged.ts";
import { connectorWriter } from "../../support/servers/writers.ts";
import { HOLD_TIMEOUT_MS } from "../../support/harness/cluster.ts";
import type { Writer } from "../../support/harness/writer.ts";

const SHOP = "shop";
const POLL_LIMITS = { deadlineMs: 60_000, everyMs: 50 };
const MORE = 300;

const directory = makeTempdir();
const hosts = new Map<string, RealHost>();
let company: Company;
let coordinator: RealCoordinator;
let client: Client;
let writers: Writer;
let connectorPort = 0;
let restored: PackagedServer | undefined;

let primaryName = "";

describe.skipIf(!hasPackages)("existing production servers from Debian's packages", () => {
  beforeAll(async () => {
    [connectorPort = 0] = await fixedPorts(1);
    company = await createCompany(directory, 3);
    await subscribe(company);
    coordinator = await RealCoordinator.start(join(directory, "coordinator"));
    client = clientFor(coordinator.url, coordinator.adminToken, new AbortController().signal);
  }, 180_000);

  afterAll(async () => {
    writers?.abandon();
    for (const host of hosts.values()) await host.endAgent();
    await coordinator?.end();
    if (company) for (const server of [...company.members, company.subscriber]) await server.remove();
    await restored?.remove();
    const left = await clearDirectory(directory, { files: [], segments: [] });
    if (left.length > 0) throw new Error(`left behind: ${left.join(", ")}`);
  }, 120_000);

  // Spec: FOUND-10
  test("are adopted while pgbench writes, and no session is interrupted", async () => {
    const [primary] = company.members as [PackagedServer];
    const pgbench = (...words: string[]) =>
      asPostgres(join(BIN, "pgbench"), "-p", String(primary.port), ...words, SHOP);
    await pgbench("-i", "-q");
    const bench = pgbench("-n", "-c", "4", "-T", "20");
    const names = company.members.map(({ name }) => name);
    const { tokens } = await client.create({
      name: SHOP,
      members: names.map((name) => ({ name })),
      primary: primary.name,
      routers: ["app1"],
      durability: "sync",
      sync: { k: 1, onLoss: "block" },
    });
    for (const { host, token } of tokens) hosts.set(host, hostOf(host, token));
    await Promise.all([...hosts.values()].map((host) => host.startAgent()));
    await untilOnline();
    expect(await bench).toMatch(/number of failed transactions: 0 /);
  });

  test("--check warns that a failover would lose the subscriber's slot", async () => {
    const [primary] = company.members as [PackagedServer];
    const { stdout } = await runRex(["agent", "--config", hostNamed(primary.name).configPath, "--check"]);
    expect(stdout).toMatch(/logical.*orders/i);
  });

  test("after a backup, killing the primary's server loses no acknowledged write", async () => {
    const [primary] = company.members as [PackagedServer];
    await baseBackup(primary, company.backup);
    writers = connectorWriter(connectorPort, {
      login: {
        user: "app",
        password: PASSWORD,
        database: SHOP,
        ssl: { rejectUnauthorized: false },
      },
    });
    await writers.createTable();
    writers.start();
    await writers.more(MORE);
    await hostNamed(primary.name).kill();
    await untilPrimary((name) => name !== primary.name);
    await writers.more(MORE);
    await recover(primary.name);
    expect(await writers.lost()).toEqual([]);
  });

  test("a switch back to the first primary loses no write", async () => {
    const [primary] = company.members as [PackagedServer];
    await client.command(SHOP, { command: "switch", to: primary.name });
    await untilPrimary((name) => name === primary.name);
    await untilOnline();
    await writers.more(MORE);
    expect(await writers.lost()).toEqual([]);
  });

  test("the primary's host crashes and is recovered, and no write is lost", async () => {
    const [primary] = company.members as [PackagedServer];
    await hostNamed(primary.name).crash();
    await untilPrimary((name) => name !== primary.name);
    await writers.more(MORE);
    await hostNamed(primary.name).startAgent();
    await recover(primary.name);
    await writers.more(MORE);
    await writers.stop();
    expect(await writers.lost()).toEqual([]);
  });

  test("no replication slot retains old WAL after the changes of primary", async () => {
    const end = "CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_lsn() END";
    const oldLog = `SELECT slot_name, restart_lsn FROM pg_replication_slots WHERE slot_type = 'physical' AND pg_wal_lsn_diff(${end}, restart_lsn) > 2 * 16777216`;
    const slots = "SELECT count(*) FROM pg_replication_slots WHERE slot_type = 'physical'";
    for (const member of company.members) {
      const held = await until(`${member.name} keeps no old log`, POLL_LIMITS, () => {
        const [old, all] = [member.ask(oldLog), Number(member.ask(slots))];
        return old === "" && all >= company.members.length - 1 ? all : notYet(`${all} slots; ${old}`);
      });
      expect(held).toBe(company.members.length - 1);
    }
  });

  // Spec: SLOT-2
  test("a restore from the archive to the latest moment has every acknowledged row", async () => {
    const primary = company.members.find(({ name }) => name === primaryName);
    if (!primary) throw new Error("there is no primary");
    const last = primary.ask("SELECT pg_walfile_name(pg_switch_wal())");
    await until(
      "the last segment is archived",
      POLL_LIMITS,
      () =>
        readdirSync(company.archive).includes(last) ||
        notYet(`${last}; ${primary.ask("SELECT last_archived_wal, last_failed_wal FROM pg_stat_archiver")}`),
    );
    const server = await restore(company);
    restored = server;
    await until("the restore is done", POLL_LIMITS, () => server.ask("SELECT pg_is_in_recovery()") === "f");
    const present = new Set((await queryShop(server, "SELECT n FROM kept")).split("\n").map(Number));
    expect(writers.acknowledged.filter((n) => !present.has(n))).toEqual([]);
  });
});

function hostNamed(name: string): RealHost {
  const host = hosts.get(name);
  if (!host) throw new Error(`there is no host ${name}`);
  return host;
}

function hostOf(name: string, token: string): RealHost {
  const cluster = company.members.find((member) => member.name === name);
  return new RealHost({
    name,
    dataservice: SHOP,
    directory: join(directory, `${name}-agent`),
    coordinatorUrl: coordinator.url,
    token,
    server: cluster ? serverOf(cluster) : null,
    connector: cluster ? null : { port: connectorPort, holdTimeoutMs: HOLD_TIMEOUT_MS },
  });
}

function serverOf({ name, port, dataDirectory }: PackagedServer) {
  return {
    member: {
      name,
      port,
      dataDirectory,
      host: "127.0.0.1",
      socketDirectory: "/var/run/postgresql",
      logFile: `/var/log/postgresql/postgresql-15-${name}.log`,
    },
    binDirectory: BIN,
    account: null,
    more: {
      run_as: "postgres",
      replication_user: "replicator",
      password_file: company.passwords,
      rebuild: "clone",
    },
  };
}

function untilStatus(what: string, missing: (status: Status) => string | null): Promise<Status> {
  return until(what, POLL_LIMITS, async () => {
    const status = await client.status(SHOP);
    primaryName = status.primary ?? "";
    const lacking = missing(status);
    return lacking === null ? status : notYet(lacking);
  });
}

function untilPrimary(isIt: (name: string) => boolean): Promise<Status> {
  return untilStatus("the new primary", ({ primary }) =>
    primary !== null && isIt(primary) ? null : `it is ${primary}`,
  );
}

function untilOnline(): Promise<Status> {
  return untilStatus("all ONLINE", ({ founded, primary, datasources }) => {
    if (!founded || primary === null) return "there is no primary";
    const others = datasources.filter(({ state, replicator }) => state !== "online" || replicator.state !== "online");
    return others.length === 0 ? null : others.map(({ member, state }) => `${member} is ${state}`).join(", ");
  });
}

async function recover(member: string): Promise<void> {
  await untilStatus(`${member} may be recovered`, ({ datasources }) => {
    const state = datasources.find((each) => each.member === member)?.state;
    return state === "failed" || state === "shunned" ? null : `it is ${state}`;
  });
  await client.command(SHOP, { command: "datasource-recover", member });
  await untilOnline();
}
