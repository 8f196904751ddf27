/** What can happen to a host. Each fault returns its repair, if it needs one. */
import { basename } from "node:path";
import { makeClockShiftable } from "../../support/harness/hosts/disturbances/kinds.ts";
import type { Machine } from "../../support/harness/hosts/machine.ts";
import { STORAGE } from "../../support/harness/hosts/storage.ts";
import { ACTS } from "./acts.ts";
import type { Dataservice } from "./dataservice.ts";
import { command, type Repair, type Strike } from "./strike.ts";
import { CHILD_FAULTS } from "./children.ts";
import { HABITS } from "./habits.ts";
import { PAIR_FAULTS } from "./pair.ts";

const SERVER = "-x 'postgres|mariadbd|mysqld'";
const SERVER_UNITS = { postgres: "postgresql@17-main", mariadb: "mariadb", mysql: "mysql" };
const PEER_PORT = 7432;
const PORTS = [3306, 5432, PEER_PORT, 8787];

/** Everybody but the clients, who can thus write to a primary that is cut off. */
const peersOf = (host: Machine, { members, coordinators }: Dataservice) =>
  [...members, ...coordinators].filter((each) => each !== host);

/** The agent, or all processes of the coordinator. */
const signal = (host: Machine, { members }: Dataservice, name: string) =>
  host.type(
    `systemctl kill -s ${name} ${members.includes(host) ? "--kill-whom=main interrex-agent" : "interrex-coordinator"}`,
  );

function cut({ hosts: { network } }: Dataservice, side: Machine | Machine[], others: Machine[], how = {}): Repair {
  const hosts = [side].flat();
  const repairs = [network.drop(hosts, others, how), network.drop(others, hosts, how)];
  return () => repairs.forEach((repair) => repair());
}

async function powerOff(hosts: Machine[]): Promise<Repair> {
  await Promise.all(hosts.map((each) => each.powerOff()));
  return () => Promise.all(hosts.map((each) => each.powerOn()));
}

/** The archive's newest whole file. */
const NEWEST = `find ${STORAGE}/alpha/archive -type f -regextype egrep -regex '.*(binlog.zst|-[0-9a-f]{40}.gz)' -printf '%f %p\\n' |
  sort | tail -n 1 | cut -d ' ' -f 2`;

/**
 * The agents must repair this. But PostgreSQL may recycle a segment once it is archived: if no member has it, the run puts the file
 * back, because the checker expects every time to be recoverable.
 */
async function spoil(host: Machine, { engine, members }: Dataservice, how: string): Promise<Repair> {
  // The file may get another name meanwhile.
  const attempt = `file=$(${NEWEST}); cp -p "$file" spoiled && ${how} && echo "$file" && exit`;
  const file = (await host.type(`for try in 1 2 3 4; do ${attempt}; done 2>/dev/null; exit 1`)).trim();
  return async () => {
    if (engine !== "postgres") return;
    const look = `cd /var/lib/postgresql/*/main/pg_wal; find . -name ${basename(file).split("-")[0]}`;
    const copies = await Promise.all(members.map((member) => member.type(look)));
    if (copies.join("") === "") await host.type(`[ -s ${file} ] || cp -p spoiled ${file}`);
  };
}

export const FAULTS = {
  ...ACTS,
  ...CHILD_FAULTS,
  ...HABITS,
  ...PAIR_FAULTS,
  "kill-server": async (host) => void (await host.type(`kill -KILL $(pgrep -o ${SERVER})`)),
  "kill-interrex": async (host, { service }) => void (await signal(host, service, "KILL")),
  "freeze-server": async (host) => {
    const pids = (await host.type(`kill -STOP $(pgrep -o ${SERVER}); pgrep -d ' ' ${SERVER}`)).trim();
    // Some may have exited since.
    await host.run(`kill -STOP ${pids}`);
    return () => host.run(`kill -CONT ${pids}`);
  },
  "freeze-interrex": async (host, { service }) => {
    await signal(host, service, "STOP");
    // The guardian may have killed its agent.
    return () => signal(host, service, "CONT").catch(() => {});
  },
  "freeze-host": (host) => {
    host.setFrozen(true);
    return () => host.setFrozen(false);
  },
  "power-off": (host) => powerOff([host]),
  /** Also the connector's host and the standby's, so that no request at all reaches the coordinator. */
  "power-off-others": (host, { service: { hosts } }) => powerOff(hosts.all.filter((each) => each !== host)),
  "power-off-members": (_, { service }) => powerOff(service.members),
  "restart-service": (host, { service }) => command(host, `systemctl restart ${SERVER_UNITS[service.engine]}`),
  reboot: (host) => host.reboot(),
  isolate: (host, { service }) => cut(service, host, peersOf(host, service)),
  /**
   * The connector hears only this host, and so misses the failover. The clients still reach the other servers directly, where
   * they stand in for the clients of another connector.
   */
  "isolate-with-connector": (host, { service }) => {
    const { at, coordinators, hosts } = service;
    const others = peersOf(host, service);
    const repairs = [
      hosts.network.drop([at.app1], others, { ports: [PEER_PORT] }),
      hosts.network.cut([at.app1], coordinators),
      hosts.network.cut([host], others),
    ];
    return () => repairs.forEach((repair) => repair());
  },
  "cut-link": (host, { service, random }) => cut(service, host, [random.pick(peersOf(host, service))]),
  "cut-from-coordinators": (host, { service }) => cut(service, host, service.coordinators),
  "isolate-coordinators": (_, { service }) => cut(service, service.coordinators, [...service.members, service.at.app1]),
  deaf: (host, { service }) => service.hosts.network.drop(peersOf(host, service), [host]),
  mute: (host, { service }) => service.hosts.network.drop([host], peersOf(host, service)),
  "no-calls-out": (host, { service }) => service.hosts.network.drop([host], peersOf(host, service), { ports: PORTS }),
  "no-calls-in": (host, { service }) => service.hosts.network.drop(peersOf(host, service), [host], { ports: PORTS }),
  delay: (host, { service: { hosts }, random }) => hosts.network.delay([host], random.whole(20, 200)),
  loss: (host, { service, random }) => cut(service, host, service.hosts.all, { percent: random.whole(2, 20) }),
  "full-disk": async ({ disk }) => {
    await disk!.setFull(true);
    return () => disk!.setFull(false);
  },
  "stalled-disk": ({ disk }) => {
    disk!.setStalled(true);
    return () => disk!.setStalled(false);
  },
  switch: (_, { service: { at } }) => command(at.mon1, "rex switch"),
  /** It accepts no loss, so it must be refused if it would cause one. */
  failover: (_, { service: { at } }) => command(at.mon1, "rex --yes failover"),
  backup: (_, { service: { at } }) => command(at.mon1, "rex backup"),
  verify: (_, { service: { at } }) => command(at.mon1, "rex backup verify"),
  /** Only the member that has made a MySQL backup has its keys. */
  restore: ({ name }, { service: { at, engine } }) =>
    command(
      at.mon1,
      `rex ${engine === "mysql" ? `datasource ${name}` : ""} backup; rex --yes datasource ${name} restore`,
    ),
  provision: ({ name }, { service: { at } }) => command(at.mon1, `rex --yes datasource ${name} provision`),
  "full-archive": async (
    _,
    {
      service: {
        hosts: { storage },
      },
    },
  ) => {
    await storage!.setFull(true);
    return () => storage!.setFull(false);
  },
  "stalled-archive": (
    _,
    {
      service: {
        hosts: { storage },
      },
    },
  ) => {
    storage!.setStalled(true);
    return () => storage!.setStalled(false);
  },
  "unmount-archive": async (host) => {
    await host.type(`mount -t tmpfs -o ro empty ${STORAGE}`);
    return () => host.type(`umount --lazy ${STORAGE}`);
  },
  "delete-archived": (host, { service }) => spoil(host, service, 'rm "$file"'),
  /** pgBackRest's listing shows only that a file is empty. */
  "cut-archived": (host, { service }) =>
    spoil(
      host,
      service,
      `dd if=/dev/null of="$file" conv=nocreat bs=1 seek=${service.engine === "postgres" ? 0 : 100}`,
    ),
  "cut-sites": (_, { service }) => cut(service, service.sites.east, service.sites.west),
  "isolate-site": (host, { service }) => {
    const { inside, other } = service.siteOf(host);
    return cut(service, inside, [...service.sites[other], ...service.coordinators]);
  },
  "power-off-site": (host, { service }) => powerOff(service.siteOf(host).inside),
  "switch-site": (host, { service }) => command(service.at.mon1, `rex switch to site ${service.siteOf(host).other}`),
  /** It accepts no loss, and asserts nothing. */
  "failover-site": (_, { service: { at, passiveSite } }) =>
    command(at.mon1, `rex --yes failover to site ${passiveSite}`),
  /** As docs/operate/upgrades.md has it. The packages are the same, and setup restarts what they have replaced. */
  upgrade: async (_, { service }) => {
    const { coordinators, members, routers, at } = service;
    const upgrade = async (host: Machine, part: string): Promise<void> => {
      await command(host, "apt-get install --reinstall ./interrex*.deb");
      makeClockShiftable(host);
      await command(host, `sync -f /; rex ${part} setup --apply`);
    };
    for (const host of coordinators) await upgrade(host, "coordinator");
    await command(at.mon1, "rex set policy maintenance");
    for (const host of [...members, ...routers]) await upgrade(host, "agent");
    await command(at.mon1, "rex set policy automatic");
  },
} satisfies Record<string, Strike>;

export type FaultName = keyof typeof FAULTS;
