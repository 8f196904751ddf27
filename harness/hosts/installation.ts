/** Test hosts on which Interrex is installed from its packages, by the commands of its manual. */
import { execFile } from "node:child_process";
import { promisify } from "node:util";
import type { Status } from "#shared/protocol/api.ts";
import type { HostName, Hosts } from "./hosts.ts";
import type { Machine } from "./machine.ts";
import { blocksOf, ROOT } from "./page.ts";

export class Installation {
  readonly hosts: Hosts;
  readonly at: Hosts["at"];
  /** What was typed from the manual, by host. */
  readonly typed: Partial<Record<HostName, string[]>> = {};
  /** What `rex create --join` has printed. */
  lines = "";

  constructor(hosts: Hosts) {
    this.hosts = hosts;
    this.at = hosts.at;
  }

  /** The packages are made of `sources`, and lie in root's home on every host. */
  async powerOn(sources = ROOT): Promise<void> {
    const words = ["run", "-s", "package", "--", "--format", "deb", "--fast", "--out", this.hosts.share];
    // The Node that runs the tests may need libraries of its own.
    words.push("--node", process.env["npm_node_execpath"] ?? process.execPath);
    // Runs of one checkout share its bundles.
    await promisify(execFile)("flock", ["packaging", "npm", ...words], { cwd: sources, timeout: 600_000 });
    await this.hosts.powerOn();
    for (const host of this.hosts.all) await this.prepare(host);
  }

  /** Puts the packages on a bare host. */
  async prepare(host: Machine): Promise<void> {
    // An operator answers apt's question.
    await host.type(`echo 'APT::Get::Assume-Yes "true";' > /etc/apt/apt.conf.d/yes`);
    await host.type(`ln -s /share/interrex${host.name.startsWith("mon") ? "*" : "_*"}.deb .`);
  }

  /** Types a section of a page: each block on all its hosts at once. Setup gets the host's join line, as if pasted. */
  async follow(page: string, heading: string, { oneByOne = false, between = async () => {} } = {}): Promise<string> {
    let output = "";
    for (const [index, { hosts, commands }] of blocksOf(page, heading).entries()) {
      if (index > 0) await between();
      const typeAll = async (host: HostName) => {
        for (const command of commands) {
          const said = await this.at[host].type(command, this.joinLineOf(host));
          (this.typed[host] ??= []).push(command);
          if (command.startsWith("rex create")) this.lines = said;
          if (command.startsWith("rex member add db4")) this.lines += `\ndb4 ${/^\S{40,}$/m.exec(said)?.[0]}`;
          output += said;
        }
      };
      if (oneByOne) for (const host of hosts) await typeAll(host);
      else await Promise.all(hosts.map(typeAll));
    }
    return output;
  }

  /** Types on db4 what an installation page has for db3. */
  async followOnFourth(page: string): Promise<void> {
    const blocks = ["2.", "3."].flatMap((step) => blocksOf(page, step)).filter(({ hosts }) => hosts.includes("db3"));
    for (const command of blocks.flatMap(({ commands }) => commands))
      await this.at.db4.type(command, this.joinLineOf("db4"));
  }

  joinLineOf(host: string): string {
    return this.lines.split("\n").find((each) => each.trim().startsWith(`${host} `)) ?? "";
  }

  rex(words: string): Promise<string> {
    return this.at.mon1.type(`rex ${words}`);
  }

  async status(): Promise<Status> {
    return JSON.parse(await this.rex("--json ls")) as Status;
  }
}
