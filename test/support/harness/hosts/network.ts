/**
 * Network faults between test hosts. They are injected at the bridge, where no host can see the rules. Each method
 * returns a function that repairs its fault.
 */
import { execFileSync, spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { existsSync, mkdtempSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { notYet, until } from "../until.ts";
import { ip, type Machine, type Site } from "./machine.ts";

const formatAddressSet = (hosts: Machine[]) => `{ ${hosts.map(({ address }) => address).join()} }`;
const between = (from: Machine[], to: Machine[]) =>
  `ip saddr ${formatAddressSet(from)} ip daddr ${formatAddressSet(to)}`;

export class Network {
  readonly #site: Site;
  readonly #children = new Set<ChildProcess>();
  #tables = 0;

  constructor(site: Site) {
    this.#site = site;
  }

  /** Drops packets in one direction: `percent` of them, or only those of connections to `ports`. */
  drop(from: Machine[], to: Machine[], { percent, ports }: { percent?: number; ports?: number[] } = {}): () => void {
    const matches = [
      between(from, to),
      ports === undefined ? "" : `tcp dport { ${ports.join()} }`,
      percent === undefined ? "" : `numgen random mod 100 < ${percent}`,
    ];
    return this.#filter(`${matches.join(" ")} drop;`);
  }

  /** Drops packets in both directions. Both start and end at the same moment. */
  cut(side: Machine[], others: Machine[]): () => void {
    return this.#filter(`${between(side, others)} drop; ${between(others, side)} drop;`);
  }

  /** Drops what servers on these ports send beyond a rate, so that TCP slows down. */
  throttle(from: Machine[], to: Machine[], ports: number[], kbPerSecond: number): () => void {
    const limit = `limit rate over ${kbPerSecond} kbytes/second burst ${kbPerSecond} kbytes`;
    return this.#filter(`${between(from, to)} tcp sport { ${ports.join()} } ${limit} drop;`);
  }

  #filter(rules: string): () => void {
    const table = `table bridge fault${(this.#tables += 1)}`;
    const nft = (text: string) => void execFileSync("nsenter", [this.#enter, "nft", text], { timeout: 30_000 });
    nft(`${table} { chain cut { type filter hook forward priority 0; ${rules} }; }`);
    return () => nft(`delete ${table}`);
  }

  /**
   * Delays packets in both directions between one group of hosts and all others, with jitter. It uses VDE, because not
   * every kernel has netem.
   */
  async delay(hosts: Machine[], ms: number, jitterMs = Math.round(ms / 4)): Promise<() => Promise<void>> {
    const runIp = (line: string) => ip("-n", this.#site.name, ...line.split(" "));
    const socket = join(mkdtempSync(join(this.#site.directory, "vde-")), "hub");
    runIp("link add slow up type bridge");
    for (const [tap, bridge] of Object.entries({ near: "slow", far: "br0" })) {
      runIp(`tuntap add ${tap} mode tap`);
      runIp(`link set ${tap} master ${bridge} up`);
    }
    const pollOptions = { deadlineMs: 60_000, everyMs: 50 };
    this.#start("vde_switch", "--hub", "--tap", "near", "--sock", socket);
    await until("vde_switch", pollOptions, () => existsSync(join(socket, "ctl")) || notYet(socket));
    this.#start("wirefilter", "-v", `${socket}:tap://far`, "-d", `${ms}+${jitterMs}`);
    await until("wirefilter", pollOptions, () => {
      const link = runIp("link show far");
      return link.includes("LOWER_UP") || notYet(link);
    });
    const plug = (bridge: string): void => {
      for (const host of hosts) {
        host.bridge = bridge;
        runIp(`link set ${host.id} master ${bridge}`);
      }
    };
    plug("slow");
    return async () => {
      plug("br0");
      await this.stop();
      for (const link of ["near", "far", "slow"]) runIp(`link del ${link}`);
    };
  }

  /** Records every packet between the hosts. Returns a function that reads all of them so far, as text. */
  async capture(): Promise<() => string> {
    const file = join(this.#site.directory, "capture");
    this.#start("tcpdump", "-i", "br0", "-Z", "root", "-B", "65536", "--packet-buffered", "-w", file);
    await until("tcpdump", { deadlineMs: 60_000, everyMs: 50 }, () => existsSync(file) || notYet(file));
    return () => readFileSync(file, "latin1");
  }

  /** Gives the bridge itself an address, which no fault cuts off. Returns its network namespace. */
  addAddress(address: string): string {
    ip("-n", this.#site.name, "link", "set", "br0", "address", "02:77:00:00:00:01");
    ip("-n", this.#site.name, "address", "replace", `${address}/24`, "dev", "br0");
    return this.#site.name;
  }

  async stop(): Promise<void> {
    await Promise.all([...this.#children].filter((child) => child.kill("SIGKILL")).map((child) => once(child, "exit")));
  }

  /** The stdin pipe stays open, because vde_switch and wirefilter exit when it closes. */
  #start(...args: string[]): void {
    const child = spawn("nsenter", [this.#enter, ...args], { stdio: ["pipe", "ignore", "ignore"] });
    this.#children.add(child.on("exit", () => this.#children.delete(child)));
  }

  get #enter(): string {
    return `--net=/run/netns/${this.#site.name}`;
  }
}
