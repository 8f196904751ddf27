/** How the run installs docs/install/pair.md, and the faults that only this shape has. */
import { setTimeout as pause } from "node:timers/promises";
import { UNITS } from "../../support/harness/hosts/disturbances/kinds.ts";
import type { Machine } from "../../support/harness/hosts/machine.ts";
import { STORAGE } from "../../support/harness/hosts/storage.ts";
import type { Dataservice } from "./dataservice.ts";
import { typeSql } from "./habits.ts";
import { command, type Strike } from "./strike.ts";

export const CONNECTOR_PORT = 6432;
export const PAIR_SETUP = `--backups ${STORAGE} --connector-port ${CONNECTOR_PORT}`;
/** The clients run on a third host, so that they outlive each member. They have the addresses of both. */
export const OPEN_CONNECTOR = String.raw`sed -i '/^\[connector\]/,/^\[/ s/^host = .*/host = "0.0.0.0"/' /etc/interrex/agent.toml`;

/** By then a healthy replica has applied a statement. */
const REPLICATED_MS = 3_000;
const SERVER_PORTS = [3306, 5432];
const MAIN_PROCESS = String.raw`pgrep -o -f '^\S*/(postgres|mariadbd|mysqld)( |$)'`;
/** The coordinator may leave a primary's server stopped, so the next start may never come. */
const CRASH_AND_HOLD = `old=$(${MAIN_PROCESS}); kill -KILL $old
for try in $(seq 600); do
  new=$(${MAIN_PROCESS}) && [ $new != $old ] && kill -STOP $new && echo $new && break
  sleep 0.03
done 2>/dev/null; true`;

/** At this speed, the backlog takes two minutes. */
const BACKLOG = { rows: 120, rowKb: 256, kbPerSecond: 256 };

function listBacklogStatements({ engine }: Dataservice): string[] {
  const [table, type] = engine === "postgres" ? ["backlog", "text STORAGE EXTERNAL"] : ["app.backlog", "longtext"];
  const insert = (n: number) => `INSERT INTO ${table} VALUES (${n}, repeat(md5('${n}'), ${BACKLOG.rowKb * 32}))`;
  const inserts = Array.from({ length: BACKLOG.rows }, (_, n) => insert(n));
  return [`CREATE TABLE ${table} (n int PRIMARY KEY, value ${type})`, ...inserts, `DROP TABLE ${table}`];
}

const othersOf = (host: Machine, { members }: Dataservice) => members.filter((each) => each !== host);

export const PAIR_FAULTS = {
  /** The process is new, and the storage is kept. */
  evict: (host) => command(host, `systemctl restart ${UNITS.coordinator}`),
  absent: async (host) => {
    await host.type(`systemctl stop ${UNITS.coordinator}`);
    return () => host.type(`systemctl start ${UNITS.coordinator}`);
  },
  "answer-429": (_, { setRelayMode }) => {
    setRelayMode("limited");
    return () => setRelayMode("open");
  },
  /** The coordinator hears the agents, and they get no replies. */
  unheard: (_, { setRelayMode }) => {
    setRelayMode("one-way");
    return () => setRelayMode("open");
  },
  /** The server is killed, and its next start takes as long as the fault lasts. */
  "slow-crash": async (host) => {
    const pid = (await host.type(CRASH_AND_HOLD)).trim();
    return () => host.run(`kill -CONT ${pid}`);
  },
  "cut-members": (host, { service }) => service.hosts.network.cut([host], othersOf(host, service)),
  /** The agents still reach each other. */
  "cut-replication": (host, { service }) =>
    service.hosts.network.drop([host], othersOf(host, service), { ports: SERVER_PORTS }),
  "stop-receiver": async (host, { service }) => {
    if (service.engine !== "postgres") {
      await typeSql(host, service, "STOP REPLICA IO_THREAD");
      // The agent may have started it again, or may be restarting the server.
      return () => typeSql(host, service, "START REPLICA IO_THREAD").catch(() => {});
    }
    const pid = (await host.type("pid=$(pgrep -f '^postgres: .*walreceiver'); kill -STOP $pid; echo $pid")).trim();
    return () => host.run(`kill -CONT ${pid}`);
  },
  /** The replica receives, and applies nothing. On MariaDB and MySQL it stops at error 1032, for a row that it lacks. */
  "stop-applier": async (host, { service }) => {
    if (service.engine === "postgres") {
      await typeSql(host, service, "SELECT pg_wal_replay_pause()");
      return () => typeSql(host, service, "SELECT pg_wal_replay_resume()").catch(() => {});
    }
    const primary = await service.primary();
    await typeSql(primary, service, "CREATE TABLE app.drift (n int PRIMARY KEY); INSERT INTO app.drift VALUES (1)");
    await pause(REPLICATED_MS);
    const unlogged = "SET sql_log_bin = 0; DELETE FROM app.drift";
    const unlocked = `SET GLOBAL super_read_only = 0; ${unlogged}; SET GLOBAL super_read_only = 1`;
    await typeSql(host, service, service.engine === "mysql" ? unlocked : unlogged);
    return typeSql(primary, service, "DELETE FROM app.drift; DROP TABLE app.drift");
  },
  /** The replica returns to more log than its link carries in minutes. */
  backlog: async (host, { service }) => {
    const primary = await service.primary();
    await host.powerOff();
    await typeSql(primary, service, listBacklogStatements(service).join(";\n"));
    const repair = service.hosts.network.throttle([primary], [host], SERVER_PORTS, BACKLOG.kbPerSecond);
    await host.powerOn();
    return repair;
  },
  /** The same, in the recovery that follows an operator's restart. */
  "restart-with-backlog": async (host, { service }) => {
    const primary = await service.primary();
    const repair = service.hosts.network.throttle([primary], [host], SERVER_PORTS, BACKLOG.kbPerSecond);
    const load = typeSql(primary, service, listBacklogStatements(service).join(";\n"));
    const restart = pause(2_000).then(() => service.at.mon1.run(`rex --yes datasource ${host.name} restart`));
    // Commits wait for the slow link until the replica is out of service.
    const outcome = Promise.allSettled([load, restart]);
    return async () => {
      repair();
      for (const result of await outcome) if (result.status === "rejected") throw result.reason;
    };
  },
  /** No fault, but an application without a pool: each request has a connection of its own. */
  "new-connections": (_, { tellClients }) => {
    tellClients({ requestsPerSecond: 10 });
    return () => tellClients({ requestsPerSecond: 0 });
  },
  "power-off-all": async (_, { service: { members, coordinators } }) => {
    const hosts = [...members, ...coordinators];
    await Promise.all(hosts.map((each) => each.powerOff()));
    return () => Promise.all(hosts.map((each) => each.powerOn()));
  },
} satisfies Record<string, Strike>;
