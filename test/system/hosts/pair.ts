/** Types docs/install/pair.md on two members, and counts the commands. */
import type { HostName } from "../../support/harness/hosts/hosts.ts";
import type { Machine } from "../../support/harness/hosts/machine.ts";
import { readSectionBlocks } from "../../support/harness/hosts/page.ts";
import { RECEIVER_URL } from "../../support/harness/hosts/production.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { Company } from "./company.ts";

const PAIR_PAGE = "install/pair.md";
const VALIDATE = "rex validate --production";

export abstract class Pair extends Company {
  /** A line counts once for each host, and once for each command that it chains or pipes. */
  commandCount = 0;

  constructor(others: HostName[]) {
    super("postgres", { only: ["db1", "db2", ...others], hasDisks: true });
    this.application = "db2";
  }

  /** Types a line in the checkout. Throws unless it succeeds. */
  protected abstract typeAtDesk(line: string): Promise<string>;

  protected typeOnMember(host: HostName, line: string): Promise<string> {
    return this.at[host].type(`set -o pipefail\n${line}`, this.findJoinLine(host));
  }

  /** The hosts get no repository, and no packages but those that the page copies. */
  override async prepare(host: Machine): Promise<void> {
    await host.type(`echo 'APT::Get::Assume-Yes "true";' > /etc/apt/apt.conf.d/yes`);
  }

  /** Types a section of a page, on one host after the other. */
  async typePage(heading: string, { page = PAIR_PAGE, between = async (): Promise<void> => {} } = {}): Promise<string> {
    let output = "";
    for (const [index, { hosts, commands }] of readSectionBlocks(page, heading).entries()) {
      if (index > 0) await between();
      for (const host of hosts)
        for (const command of commands) {
          this.commandCount += command.split(/&&|;|\|+|\$\(/).length;
          const line = command.replace("https://hooks.slack.com/services/...", RECEIVER_URL);
          const said = await (host in this.at ? this.typeOnMember(host, line) : this.#typeOrRepeat(line));
          if (line.startsWith("rex create")) this.lines = said;
          output += said;
        }
    }
    return output;
  }

  /** The page says that `validate` passes only after the first backup. */
  #typeOrRepeat(line: string): Promise<string> {
    if (line !== VALIDATE) return this.typeAtDesk(line);
    return until("a pair that lacks nothing", { deadlineMs: 300_000, everyMs: 10_000 }, () =>
      this.typeAtDesk(line).catch((error: Error) => notYet(error.message)),
    );
  }

  override rex(words: string): Promise<string> {
    return this.typeAtDesk(`rex ${words}`);
  }

  override evidence(): Promise<string> {
    return this.rex("-e 'ls; operations; backups; events' 2>&1").catch(String);
  }

  async untilPrimary(name: string): Promise<void> {
    await until(`${name} is the primary`, { deadlineMs: 120_000, everyMs: 300 }, async () => {
      const { primary, operation } = await this.status();
      return (primary === name && !operation) || notYet(`it is ${primary}`);
    });
  }

  /** Expects that no write is lost in the page's first failover. */
  async failOver(): Promise<void> {
    const between = async (): Promise<void> => {
      await this.untilPrimary("db2");
      await this.settled();
    };
    await this.losesNothing("a pair, kill -9 and switch", () => this.typePage("The first failover", { between }));
  }
}
