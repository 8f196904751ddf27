/** The compared systems on test hosts: PostgreSQL on db1 to db3, and the coordinator or etcd on mon1. */
import { cpSync } from "node:fs";
import {
  makeClockShiftable,
  type DisturbanceContext,
  UNITS,
} from "../../../support/harness/hosts/disturbances/kinds.ts";
import type { Hosts } from "../../../support/harness/hosts/hosts.ts";
import { Installation } from "../../../support/harness/hosts/installation.ts";
import type { Machine } from "../../../support/harness/hosts/machine.ts";
import { ETCD, patroniInstallation, patroniPackages } from "../../../support/harness/hosts/patroni.ts";
import { notYet, until } from "../../../support/harness/until.ts";
import { PATRONI_TIMES } from "../failover/patroni.ts";

export interface System {
  units: DisturbanceContext["units"];
  hasConnector: boolean;
  /** Within this time after a disturbance it has reacted, and renewed its lease. */
  restMs: number;
  /** What an operator types after a failover. */
  recover?: () => Promise<unknown>;
}

const RULE = "host app app 10.77.0.0/24 scram-sha-256";
const PSQL = "cd /; runuser -u postgres -- psql -XAtq -v ON_ERROR_STOP=1";
const APPLICATION = "CREATE ROLE app LOGIN PASSWORD 'secret'; CREATE DATABASE app OWNER app;";
const STREAMS = "SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming' AND NOT pg_is_in_recovery()";

export const membersOf = ({ at }: Hosts): Machine[] => [at.db1, at.db2, at.db3];

/** Returns the primary. */
export function untilReplicating(hosts: Hosts): Promise<Machine> {
  return until("a primary with two replicas", { deadlineMs: 300_000, everyMs: 3_000 }, async () => {
    for (const host of membersOf(hosts)) if ((await host.run(PSQL, STREAMS)).output === "2\n") return host;
    return notYet("no server has both");
  });
}

export async function installInterrex(hosts: Hosts, isSync: boolean, sources?: string): Promise<System> {
  const installation = new Installation(hosts);
  await installation.powerOn(sources);
  await installation.follow("install/postgresql.md", "1.");
  const join = async (host: Machine, packages: string): Promise<void> => {
    await host.type(`apt-get install interrex ${packages}`);
    if (packages) await host.type(`echo '${RULE}' >> /etc/postgresql/17/main/pg_hba.conf; systemctl reload postgresql`);
    makeClockShiftable(host);
    await host.type("rex agent setup --join --apply", installation.findJoinLine(host.name));
  };
  await Promise.all(membersOf(hosts).map((host) => join(host, "postgresql nftables")));
  await join(hosts.at.app1, "");
  await until("the bootstrap", { deadlineMs: 300_000, everyMs: 3_000 }, async () => {
    const { founded, datasources } = await installation.status();
    return founded && datasources.every(({ state }) => state === "online");
  });
  await (await untilReplicating(hosts)).type(PSQL, APPLICATION);
  await installation.rex("set auto_rejoin true");
  if (isSync) await installation.rex("set durability sync 1");
  return { units: UNITS, hasConnector: true, restMs: 6_000, recover: () => hosts.at.mon1.run("rex --yes recover") };
}

export async function installPatroni(hosts: Hosts, hasFailsafe: boolean): Promise<System> {
  const units = { agent: "patroni@17-main", coordinator: "etcd" };
  const changes = `dcs.update(${JSON.stringify(PATRONI_TIMES.default)}, failsafe_mode=${hasFailsafe ? "True" : "False"})
dcs["postgresql"]["pg_hba"].append("${RULE}")`;
  cpSync(patroniPackages(), hosts.share, { recursive: true });
  await hosts.powerOn();
  for (const host of hosts.all) await host.type(`echo 'APT::Get::Assume-Yes "true";' > /etc/apt/apt.conf.d/yes`);
  await hosts.at.mon1.type(ETCD);
  for (const host of membersOf(hosts))
    await host.type(`${patroniInstallation(host, changes)}\nsystemctl enable --now ${units.agent}`);
  await (await untilReplicating(hosts)).type(PSQL, APPLICATION);
  return { units, hasConnector: false, restMs: 1_500 * PATRONI_TIMES.default.loop_wait };
}
