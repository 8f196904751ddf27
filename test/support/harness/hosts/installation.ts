/** Test hosts on which Interrex is installed from its packages, by the commands of its manual. */
import { execFile } from "node:child_process";
import { dirname } from "node:path";
import { promisify } from "node:util";
import type { Status } from "#shared/protocol/api.ts";
import { Signer } from "../signer.ts";
import type { HostName, Hosts } from "./hosts.ts";
import type { Machine } from "./machine.ts";
import { readSectionBlocks, ROOT } from "./page.ts";

export class Installation {
  readonly hosts: Hosts;
  readonly at: Hosts["at"];
  /** The manual's commands that have been run, by host. */
  readonly typed: Partial<Record<HostName, string[]>> = {};
  /** The output of `rex create --join`, with a join line for each host. */
  lines = "";
  /** The revision of the latest packages. */
  revision = 0;
  #signer: Signer | undefined;

  constructor(hosts: Hosts) {
    this.hosts = hosts;
    this.at = hosts.at;
  }

  /** Builds the packages from `sources`, boots the hosts, and configures the package repository on each. */
  async powerOn(sources = ROOT): Promise<void> {
    await this.publish(sources);
    await this.hosts.powerOn();
    await Promise.all(this.hosts.all.map((host) => this.prepare(host)));
  }

  /** Adds the next revision of the packages to the repository. */
  async publish(sources = ROOT): Promise<void> {
    const signer = (this.#signer ??= new Signer(dirname(this.hosts.share)));
    const args = ["run", "-s", "package", "--", "--format", "deb", "--fast", "--out", this.hosts.share];
    args.push("--key", signer.key, "--url", "file:///share", "--revision", String(++this.revision));
    try {
      // This takes a lock, because all runs in one checkout share its bundles.
      await promisify(execFile)("flock", ["packaging", "npm", ...args], {
        cwd: sources,
        env: signer.env,
        timeout: 600_000,
      });
    } finally {
      signer.stopAgent();
    }
  }

  /** `apt-get update`, without Debian's repository, which the hosts cannot reach. */
  async update(host: Machine): Promise<void> {
    await host.type("apt-get update --error-on=any --no-list-cleanup -o Dir::Etc::SourceList=/dev/null");
  }

  /** Gives a bare host the repository, and the latest packages as files in root's home. */
  async prepare(host: Machine): Promise<void> {
    // This stands in for the operator who confirms apt's prompt.
    await host.type(`echo 'APT::Get::Assume-Yes "true";' > /etc/apt/apt.conf.d/yes`);
    await host.type("cp /share/apt/interrex.sources /etc/apt/sources.list.d/");
    await this.update(host);
    await host.type(`ln -s /share/apt/interrex${host.name.startsWith("mon") ? "*" : "_*"}-${this.revision}_*.deb .`);
  }

  /**
   * Runs the commands in one section of a manual page, each block on all its hosts at once. Setup gets the host's join
   * line on stdin, as if it were pasted.
   */
  async follow(
    page: string,
    heading: string,
    { oneByOne, between, timeoutMs }: { oneByOne?: boolean; between?: () => Promise<void>; timeoutMs?: number } = {},
  ): Promise<string> {
    let output = "";
    for (const [index, { hosts, commands }] of readSectionBlocks(page, heading).entries()) {
      if (index > 0) await between?.();
      const runCommands = async (host: HostName) => {
        for (const command of commands) {
          const commandOutput = await this.at[host].type(command, this.findJoinLine(host), timeoutMs);
          (this.typed[host] ??= []).push(command);
          if (command.startsWith("rex create")) this.lines = commandOutput;
          if (command.startsWith("rex member add db4")) this.lines += `\ndb4 ${/^\S{40,}$/m.exec(commandOutput)?.[0]}`;
          output += commandOutput;
        }
      };
      if (oneByOne) for (const host of hosts) await runCommands(host);
      else await Promise.all(hosts.map(runCommands));
    }
    return output;
  }

  /** Runs on db4 the commands that an installation page gives for db3. */
  async followOnFourth(page: string): Promise<void> {
    const blocks = ["2.", "3."]
      .flatMap((step) => readSectionBlocks(page, step))
      .filter(({ hosts }) => hosts.includes("db3"));
    for (const command of blocks.flatMap(({ commands }) => commands))
      await this.at.db4.type(command, this.findJoinLine("db4"));
  }

  findJoinLine(host: string): string {
    return this.lines.split("\n").find((each) => each.trim().startsWith(`${host} `)) ?? "";
  }

  rex(args: string): Promise<string> {
    return this.at.mon1.type(`rex ${args}`);
  }

  async status(): Promise<Status> {
    return JSON.parse(await this.rex("--json ls")) as Status;
  }
}
