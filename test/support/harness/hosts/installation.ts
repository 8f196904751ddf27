/** Test hosts on which Interrex is installed from its packages, by the commands of its manual. */
import { execFile } from "node:child_process";
import { join } from "node:path";
import { promisify } from "node:util";
import type { Status } from "#shared/protocol/api.ts";
import { copyFiles } from "../copy.ts";
import { Signer } from "../signer.ts";
import { type HostName, Hosts } from "./hosts.ts";
import type { Machine } from "./machine.ts";
import { readSectionBlocks, ROOT } from "./page.ts";
import { makeTemplate } from "./templates.ts";

const ON_MEMBER = "interrex postgresql pgbackrest nftables";
/** What docs/install/postgresql.md installs. */
const PREINSTALLED = {
  mon1: "interrex interrex-coordinator",
  db1: ON_MEMBER,
  db2: ON_MEMBER,
  db3: ON_MEMBER,
  app1: "interrex interrex-coordinator postgresql-client",
};

export class Installation {
  readonly hosts: Hosts;
  readonly at: Hosts["at"];
  /** The manual's commands that have been run, by host. */
  readonly typed: Partial<Record<HostName, string[]>> = {};
  /** The output of `rex create --join`, with a join line for each host. */
  lines = "";
  /** The revision of the latest packages. */
  revision = 0;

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

  /**
   * Makes the hosts boot with the packages of `PREINSTALLED`, for a test that is not about their installation. Call it
   * before `powerOn`.
   */
  async preinstall(): Promise<void> {
    const names = Object.keys(PREINSTALLED) as (keyof typeof PREINSTALLED)[];
    const template = await makeTemplate("installed", this.hosts.directory, async (directory) => {
      const bare = new Installation(new Hosts({ only: names }));
      const install = async (name: (typeof names)[number]): Promise<void> => {
        await bare.at[name].type(`apt-get install ${PREINSTALLED[name]}; systemctl stop 'postgresql*'`);
        await bare.at[name].saveAs(join(directory, name));
      };
      try {
        await bare.powerOn();
        await Promise.all(names.map(install));
      } finally {
        await bare.hosts.remove();
      }
    });
    for (const name of names) this.at[name].template = join(template, name);
  }

  /** Adds the next revision of the packages to the repository. */
  async publish(sources = ROOT): Promise<void> {
    const { directory } = this.hosts;
    this.revision += 1;
    if (sources !== ROOT || this.revision > 1) return buildRepository(sources, directory, this.revision);
    const template = await makeTemplate("packages", directory, (draft) => buildRepository(ROOT, draft, 1));
    await copyFiles([join(template, "share"), join(template, "gpg")], directory);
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

/** Adds the packages to the repository in `directory`/share, and signs it with the key in `directory`/gpg. */
async function buildRepository(sources: string, directory: string, revision: number): Promise<void> {
  const signer = new Signer(join(directory, "gpg"));
  const args = ["run", "-s", "package", "--", "--format", "deb", "--fast", "--out", join(directory, "share")];
  args.push("--key", signer.key, "--url", "file:///share", "--revision", String(revision));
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
