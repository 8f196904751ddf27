/** The dataservice of a run: how it is installed, and what an operator sees of it. */
import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { Durability } from "#shared/domain/datasource.ts";
import type { EngineName } from "#shared/domain/position.ts";
import { DEFAULT_SETTINGS, expiryWaitMs } from "#shared/domain/settings.ts";
import { TIMINGS } from "#shared/domain/timing.ts";
import type { Status } from "#shared/protocol/api.ts";
import { isOnPath } from "../../support/harness/binaries.ts";
import { makeClockShiftable } from "../../support/harness/hosts/disturbances/kinds.ts";
import { type HostName, Hosts, whyNoHosts } from "../../support/harness/hosts/hosts.ts";
import { Installation } from "../../support/harness/hosts/installation.ts";
import type { Machine } from "../../support/harness/hosts/machine.ts";
import { queryAsRoot, installMysql } from "../../support/harness/hosts/mysql.ts";
import { outlastsRepair } from "../../support/harness/problems.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { ALLOW_RECEIVER, makeProductionReady } from "../../support/harness/hosts/production.ts";
import { backupLines, METRICS_PORT, preparation } from "./backups.ts";
import { APPLICATION, TUNING } from "./settings.ts";
import { DATABASES, OUTSIDE } from "./database.ts";
import type { Sample } from "./history.ts";
import { OPEN_CONNECTOR, PAIR_SETUP } from "./pair.ts";
import type { Shape } from "./plan.ts";

const PACKAGES = { postgres: "postgresql pgbackrest", mariadb: "mariadb-server mariadb-backup", mysql: "" };

const NO_FIREWALL = String.raw`sed -i '/^kernel_door/d; /^\[server\]/a kernel_door = "off"' /etc/interrex/agent.toml
rex agent setup --apply`;

/** `app1` has only the clients. */
const PAIR_HOSTS: HostName[] = ["mon1", "db1", "db2", "app1"];
/** The run adds its webhook later, and Cloudflare needs no standby. */
const NOT_IN_A_PAIR = "alerts,standby,coordinator-backup";
const LINK_ROUND_TRIP_MS = 40;
const PATIENCE = { deadlineMs: 300_000, everyMs: 2_000 };

/** L1's longest case, a server that hangs and survives SIGKILL, and then the connector's attempt to connect. */
export function outageBoundMs({ timing }: Pick<Layout, "timing">): number {
  // The quick timings are held to the default's bound.
  const settings = { ...DEFAULT_SETTINGS, ...(timing === "economy" && TIMINGS.economy) };
  const { stallMs, pollMs, pollTimeoutMs, pollInOperationMs, promoteMs } = settings;
  // An election waits this long for a candidate that is at work.
  const collectMs = 2 * (pollMs + pollTimeoutMs);
  const silentHostMs = expiryWaitMs({ ...settings, hasLeaseDoor: true }, settings) + pollMs + collectMs + promoteMs;
  return stallMs + 2_000 + pollMs + silentHostMs + 3 * pollInOperationMs + 1_000;
}

/** Of the unit's processes, which include workerd, and of the guardian in its scope. Not of the database server. */
const measure = (unit: string, state: string) => `rss=0 fds=0
for p in $(cat /sys/fs/cgroup/system.slice/{${unit}.service,interrex-guardian-*.scope}/cgroup.procs 2>/dev/null); do
  case $(readlink /proc/$p/exe) in *interrex*) ;; *) continue;; esac
  rss=$((rss + $(awk '/^(RssAnon|RssShmem|VmSwap):/ { kb += $2 } END { print kb }' /proc/$p/status))) fds=$((fds + $(ls /proc/$p/fd | wc -l)))
done
[ $rss -gt 0 ]
saved=$(cat ${state}/diverged/automatic-rebuilds.json 2>/dev/null | awk -F'"' '$2 == "incarnation" { of = $4 } $2 == "path" { print $4, of }' |
  while read -r path of; do [ ! -e $path ] || echo $path $of; done)
kb=$(du -sk $(echo "$saved" | awk 'NF { print "--exclude=" $1 }') ${state}/ | cut -f1)
rebuilds=$(echo "$saved" | awk 'NF && !seen[$2]++' | wc -l)
echo $(systemctl show -P InvocationID ${unit}) $rss $fds $kb $rebuilds $(df --output=used / | tail -1)`;

/** A host that has replaced another listens on its own address. */
async function liveHeapOf(host: Machine): Promise<Pick<Sample, "heapKb">> {
  const asks = ["127.0.0.1", host.address].map(
    (at) => `curl -sf --noproxy '*' -m 2 http://${at}:${METRICS_PORT}/metrics`,
  );
  const { output } = await host.run(asks.join(" || "));
  const bytes = /^interrex_agent_live_heap_bytes\S* (\d+)$/m.exec(output)?.[1];
  return bytes === undefined ? {} : { heapKb: Math.round(Number(bytes) / 1_024) };
}

/** What this machine lacks for a run; null if nothing. */
export function whyNoChaos(): string | null {
  const isEquipped = ["nft", "mkfs.ext4", "vde_switch", "wirefilter"].every((program) => isOnPath(program));
  return whyNoHosts() ?? (isEquipped ? null : "apt-get install nftables e2fsprogs vde-switch vde-wirefilter");
}

export interface Layout {
  /** Two are the pair of docs/install/pair.md. Three have a standby coordinator, and a connector on a host of its own. */
  members: "2" | "3";
  sites?: boolean;
  /** For disturbances alone. Three members then have no backups. */
  disturbances?: boolean;
  /** `default` and `economy` tolerate the same disturbances. */
  timing?: "fast" | "medium" | "default" | "economy";
  durability: Durability;
  firewall: boolean;
  /** Only the pair's connectors can keep sessions. */
  keepSessions: boolean;
}

export function shapeOf({ members, sites }: Layout): Shape {
  if (sites) return "sites";
  return members === "2" ? "pair" : "three";
}

/** These timings replace a synchronous primary before its lease ends, and tolerate hardly any disturbance. */
export function isQuickTiming({ timing }: Pick<Layout, "timing">): boolean {
  return timing === "fast" || timing === "medium";
}

export class Dataservice extends Installation {
  readonly engine: EngineName;
  readonly layout: Layout;
  readonly sites = { east: [this.at.db1, this.at.db2], west: [this.at.db3, this.at.db4] };
  readonly hasSites = this.hosts.all.includes(this.at.db4);
  readonly isPair = !this.hosts.all.includes(this.at.db3);
  readonly coordinators = this.isPair ? [this.at.mon1] : [this.at.mon1, this.at.mon2];
  /** The hosts whose agent has only a connector. */
  readonly routers = this.isPair ? [] : [this.at.app1];
  /** What is typed on a member once it has joined. It may be typed again. */
  readonly afterJoinLines = `${this.isPair ? OPEN_CONNECTOR : ""}\n${backupLines()}`;
  /** As of the last `look`. */
  passiveSite: string | undefined;
  readonly #names: HostName[] = this.isPair ? ["db1", "db2"] : ["db1", "db2", "db3"];
  #hasStandby = false;

  constructor(engine: EngineName, layout: Layout) {
    const hosts =
      layout.members === "2" ? { only: PAIR_HOSTS } : { hasStandby: true, hasFourth: layout.sites === true };
    super(new Hosts({ ...hosts, hasDisks: true }));
    this.engine = engine;
    this.layout = layout;
  }

  get setupLine(): string {
    const ofPair = `${PAIR_SETUP} ${this.layout.keepSessions ? "--keep-sessions" : ""}`;
    return `rex agent setup --join ${this.isPair ? ofPair : ""} --apply`;
  }

  get mayLose(): boolean {
    return this.layout.durability === "async" && !this.layout.disturbances;
  }

  /** Those that stay, on their present hosts. */
  get members(): Machine[] {
    return this.#names.map((name) => this.at[name]);
  }

  get addresses(): Record<string, string> {
    return Object.fromEntries([...this.members, this.at.db4].map(({ name, address }) => [name, address]));
  }

  /** Adapts the application's rules and accounts. The sessions of a pair come from the members' connectors too. */
  forClients(text: string): string {
    if (!this.isPair) return text;
    return text.replaceAll("10.77.0.14/32", "10.77.0.0/24").replaceAll("'10.77.0.14'", "'10.77.0.%'");
  }

  async install(): Promise<void> {
    for (const host of this.coordinators) await host.type(ALLOW_RECEIVER);
    await (this.isPair ? this.#installPair() : this.#installThree());
    await this.#untilWell();
    // The image's dpkg syncs nothing.
    await Promise.all(this.hosts.all.map((host) => host.type("sync -f /")));
  }

  async #installPair(): Promise<void> {
    const { timing, durability, firewall } = this.layout;
    await Promise.all([
      this.at.mon1.type("apt-get install interrex interrex-coordinator; rex coordinator setup --tls --apply"),
      this.#installServers(this.members),
    ]);
    this.lines = await this.rex(`create alpha --members db1,db2 --primary db1 --production --timing ${timing} --join`);
    for (const host of this.members) await this.#join(host);
    await this.#untilWell();
    await this.#administer(APPLICATION[this.engine === "postgres" ? "postgres" : "binlog"], "postgres");
    for (const host of this.members) await host.type(`${this.afterJoinLines}\n${firewall ? "" : NO_FIREWALL}`);
    await until("the first backup, and its archive", PATIENCE, async () => {
      const { status, output } = await this.at.mon1.run(`rex validate --cached --production --except ${NOT_IN_A_PAIR}`);
      return status === 0 || notYet(output);
    });
    if (durability === "async") await this.rex("set durability async");
    await this.#administer(DATABASES[this.engine].schema, "app");
  }

  async #installServers(servers: Machine[]): Promise<void> {
    await Promise.all(servers.map((host) => this.equip(host)));
    if (this.engine === "mysql") await installMysql(this.hosts);
    await Promise.all(servers.map((host) => this.makeOutside(host)));
    await this.at.db1.type(this.forClients(TUNING[this.engine]));
  }

  /** Setup waits 3 s for the coordinator, which can be too little where several runs install at once. */
  #join(host: Machine): Promise<string> {
    const enter = () => host.type(this.setupLine, this.findJoinLine(host.name));
    return enter().catch((error: unknown) => {
      if (!String(error).includes("no whole answer came")) throw error;
      return enter();
    });
  }

  async #installThree(): Promise<void> {
    const { mon1, mon2, db4, app1 } = this.at;
    await this.follow("install/postgresql.md", "1.");
    await this.#installServers(this.hasSites ? [...this.members, db4] : this.members);
    await app1.type("apt-get install ./interrex_*.deb");
    makeClockShiftable(app1);
    await Promise.all([...this.members, app1].map((host) => this.#join(host)));
    await this.#untilWell();
    await this.#administer(APPLICATION[this.engine === "postgres" ? "postgres" : "binlog"], "postgres");
    if (this.hasSites) {
      await this.follow("operate/sites.md", "Name");
      await this.#join(db4);
      this.#names.push("db4");
      await this.#untilWell();
    }
    await mon2.type("apt-get install ./interrex*.deb");
    if (!this.layout.firewall) for (const host of this.members) await host.type(NO_FIREWALL);
    if (this.layout.disturbances) {
      await mon2.type("rex coordinator setup --standby - --apply", await this.rex("coordinator backup - 2>/dev/null"));
      await this.rex("set auto_rejoin true");
    } else {
      // Before the tables, so that the first recoveries replay their creation. The clients tell servers apart once in a session.
      await makeProductionReady(this, { standby: "mon2", except: ["alerts", "sessions"] });
      for (const host of this.members) await host.type(backupLines());
    }
    if (this.layout.durability === "async") await this.rex("set durability async");
    if (this.layout.timing) await this.rex(`set timing ${this.layout.timing}`);
    this.#hasStandby = true;
    await this.#untilWell();
    await this.#administer(DATABASES[this.engine].schema, "app");
    if (this.hasSites) {
      await mon1.type("rex set sync_site remote");
      await this.hosts.network.delay([...this.sites.west, app1], LINK_ROUND_TRIP_MS / 2, 0);
    }
  }

  /** Installs the packages of a database host. */
  async equip(host: Machine): Promise<void> {
    await host.type(
      `${preparation(this.engine)}\napt-get install ./interrex_*.deb nftables zstd curl ${PACKAGES[this.engine]}`,
    );
    makeClockShiftable(host);
  }

  /** The directory of the tables that are not in the data directory. */
  async makeOutside(host: Machine): Promise<void> {
    const account = this.engine === "postgres" ? "postgres" : "mysql";
    await host.type(`install -d -o ${account} -g ${account} -m 700 ${OUTSIDE}; sync -f /`);
  }

  addFourth(): Promise<Machine> {
    this.hosts.all.push(this.at.db4);
    return this.hosts.replace("db4");
  }

  async removeFourth(): Promise<void> {
    await this.hosts.all.pop()?.remove();
  }

  async deciding(): Promise<Machine> {
    const standby = (await this.status()).coordinator.standby?.url ?? "";
    return this.coordinators.find(({ address }) => !standby.includes(`/${address}:`)) ?? this.at.mon1;
  }

  async untilOnline(name: string): Promise<void> {
    await until(`${name} ONLINE`, PATIENCE, async () => {
      const { status, wrong } = await this.look();
      const isOnline = status?.datasources.some(({ member, state }) => member === name && state === "online");
      return isOnline || notYet(wrong.join(", "));
    });
  }

  async primary(): Promise<Machine> {
    const { primary } = await this.status();
    const host = this.members.find(({ name }) => name === primary);
    if (!host) throw new Error("there is no primary");
    return host;
  }

  /** The members in a member's site, and the name of the other. */
  siteOf(host: Machine): { inside: Machine[]; other: "east" | "west" } {
    const { east, west } = this.sites;
    return east.includes(host) ? { inside: east, other: "west" } : { inside: west, other: "east" };
  }

  /** `wrong` is empty if all members are ONLINE, nothing is under way, and `ls` names no problem that a repair ends. */
  async look(): Promise<{ status: Status | null; wrong: string[] }> {
    try {
      const status = await this.status();
      this.passiveSite = status.sites?.find(({ isActive }) => !isActive)?.name;
      // The fault `stop-applier` makes a conflict on purpose, and its rebuild leaves a report for the operator.
      for (const { code, detail, member } of status.operation ? [] : (status.problems ?? []))
        if (code === "writes-lost" && detail.includes("on table app.drift"))
          await this.rex(`datasource ${member} acknowledge`);
      const wrong = [
        ...status.datasources
          .filter(({ state }) => state !== "online")
          .map(({ member, state }) => `${member} ${state}`),
        ...(status.problems ?? [])
          .filter(({ code }) => !outlastsRepair(code) && !(this.mayLose && code === "writes-lost"))
          // One late reply renews this notice, and it only says that a failover would wait.
          .filter(({ code }) => !this.layout.disturbances || code !== "promises-in-use")
          .map(({ code, member }) => (member === null ? code : `${code} of ${member}`)),
        ...(status.operation ? [`${status.operation.kind} under way`] : []),
        ...(status.policy === "automatic" ? [] : [`policy ${status.policy}`]),
        ...(this.#hasStandby && status.coordinator.standby?.state !== "online" ? ["no standby"] : []),
      ];
      return { status, wrong };
    } catch (error) {
      return { status: null, wrong: [String(error)] };
    }
  }

  /** A host on which a process exits at this moment is left out. */
  async samples(atMs: number, standbyUrl: string): Promise<Sample[]> {
    const sampleOf = async (host: Machine): Promise<Sample[]> => {
      const { status, output } = await host.run(
        this.coordinators.includes(host)
          ? measure("interrex-coordinator", "/var/lib/interrex-coordinator")
          : measure("interrex-agent", "/var/lib/interrex"),
      );
      if (status !== 0 || !/^\w+( \d+){5}\n$/.test(output)) return [];
      const [life = "", ...figures] = output.split(" ");
      const [rssKb = 0, descriptors = 0, stateKb = 0, savedRebuilds = 0, diskKb = 0] = figures.map(Number);
      // A coordinator that decides has the agents' connections, so its two roles are judged apart.
      const name = standbyUrl.includes(host.address) ? `${host.name} as standby` : host.name;
      const heap = this.coordinators.includes(host) ? {} : await liveHeapOf(host);
      return [{ kind: "sample", atMs, host: name, life, rssKb, ...heap, descriptors, stateKb, savedRebuilds, diskKb }];
    };
    return (await Promise.all(this.hosts.all.map(sampleOf))).flat();
  }

  async saveEvidence(directory: string): Promise<void> {
    mkdirSync(directory, { recursive: true });
    const save = async (file: string, host: Machine, line: string) =>
      writeFileSync(join(directory, file), (await host.run(`timeout 120 ${line}`)).output);
    await Promise.all([
      save("ls.txt", this.at.mon1, "rex ls"),
      save("ls.json", this.at.mon1, "rex --json ls"),
      save("events.txt", this.at.mon1, "rex events --all"),
      ...this.hosts.all.map((host) => save(`${host.name}.journal`, host, "journalctl --no-pager -o short-precise")),
      ...this.members.map((host) =>
        save(
          `${host.name}.server`,
          host,
          "grep -rhsav -e 'read-only transaction' -e 'STATEMENT:  INSERT' /var/log/{postgresql,mysql}",
        ),
      ),
    ]);
  }

  async #administer(text: string, database: string): Promise<void> {
    const sql = this.forClients(text);
    const primary = await this.primary();
    if (this.engine !== "postgres") await queryAsRoot(primary, sql);
    else await primary.type(`runuser -u postgres -- psql -Xq -v ON_ERROR_STOP=1 ${database}`, sql);
  }

  async #untilWell(): Promise<void> {
    await until("all members ONLINE", PATIENCE, async () => {
      const { wrong } = await this.look();
      return wrong.length === 0 || notYet(wrong.join(", "));
    });
  }
}
