/** Types docs/install/pair.md on two members, and counts the commands. */
import { copyFileSync, readFileSync } from "node:fs";
import { join } from "node:path";
import type { HostName } from "../../support/harness/hosts/hosts.ts";
import { ip, type Machine } from "../../support/harness/hosts/machine.ts";
import { readSectionBlocks, ROOT } from "../../support/harness/hosts/page.ts";
import { ALLOW_RECEIVER, RECEIVER_URL } from "../../support/harness/hosts/production.ts";
import { allowSsh } from "../../support/harness/hosts/ssh.ts";
import { S3_NAME, S3Server } from "../../support/harness/s3.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { Company, type Engine } from "./company.ts";

const PAIR_PAGE = "install/pair.md";
const VALIDATE = "rex validate --production";
const S3_ADDRESS = "10.77.0.2";
export const PACKAGE = "npm run package -- --format deb";

/** Returns the words of the page's table of engines: the packages, and the unit. */
function readEngineWords(engine: Engine): string[] {
  const row = new RegExp(`^\\| ${engine}.*`, "im").exec(readFileSync(join(ROOT, "docs", PAIR_PAGE), "utf8"))?.[0] ?? "";
  return [...row.matchAll(/`(.*?)`/g)].map(([, words = ""]) => words);
}

interface Typing {
  page?: string;
  between?: () => Promise<void>;
  /** Types only the blocks for this host. */
  only?: string;
  edit?: (line: string) => string;
}

export abstract class Pair extends Company {
  /** A line counts once for each host, and once for each command that it chains or pipes. */
  commandCount = 0;
  readonly s3 = new S3Server();
  /** A directory to give `--backups` in place of the page's bucket. */
  storage: string | undefined;
  /** The hosts whose join line has been pasted. It is shown once, so it is pasted once. */
  readonly #pasted = new Set<HostName>();

  constructor(others: HostName[], engine: Engine = "postgres") {
    super(engine, { only: ["db1", "db2", ...others], hasDisks: true });
    this.application = "db2";
    this.connectorPort = "6432";
  }

  /** Types a line in the checkout. Throws unless it succeeds. */
  protected abstract typeAtDesk(line: string): Promise<string>;

  protected typeOnMember(host: HostName, line: string): Promise<string> {
    const isPasted = line.includes("--join") && !this.#pasted.has(host);
    if (isPasted) this.#pasted.add(host);
    return this.at[host].type(`set -o pipefail\n${line}`, isPasted ? this.findJoinLine(host) : "\n");
  }

  /** The hosts get no repository, and no packages but those that the page copies. */
  override async prepare(host: Machine): Promise<void> {
    const names = [this.at.db1, this.at.db2].map(({ address, name }) => `${address} ${name}\\n`).join("");
    await host.type(`echo 'APT::Get::Assume-Yes "true";' > /etc/apt/apt.conf.d/yes
      printf '127.0.0.1 localhost\\n::1 localhost\\n${this.at.mon1.address} mon1\\n${names}${S3_ADDRESS} ${S3_NAME}\\n' > /etc/hosts`);
  }

  /** Starts the page's S3 server, which both members trust. */
  async startS3(): Promise<void> {
    const namespace = this.hosts.network.addAddress(S3_ADDRESS);
    ip("-n", namespace, "link", "set", "lo", "up");
    await this.s3.start({ namespace, address: S3_ADDRESS });
    for (const host of [this.at.db1, this.at.db2])
      await host.type("cat >> /etc/ssl/certs/ca-certificates.crt", this.s3.readCertificate());
  }

  override async remove(): Promise<void> {
    await this.s3.stop();
    await super.remove();
  }

  /** Makes the replacements that the page asks of its reader. */
  #fillIn(command: string): string {
    const own = readEngineWords(this.engine);
    const line = readEngineWords("postgres")
      .reduce((text, words, index) => text.replace(words, own[index] ?? ""), command)
      .replace(/https:\/\/(?:hooks.slack.com\/services|(hc-ping).com)\/\.\.\./, `${RECEIVER_URL}$1`);
    // The hosts' image does not have rclone, so they get this machine's.
    if (line.includes(" rclone")) copyFileSync("/usr/bin/rclone", join(this.hosts.share, "rclone"));
    const installed = line.replace(/^(apt-get .*) rclone(.*)/, "$1$2; install /share/rclone /usr/bin/");
    return this.storage ? installed.replace(/^AWS_.*?(?=rex )/, "").replace("s3://backups", this.storage) : installed;
  }

  /** Types a section of a page, on one host after the other. */
  async typePage(heading: string, { page = PAIR_PAGE, between, only, edit = String }: Typing = {}): Promise<string> {
    let output = "";
    const blocks = readSectionBlocks(page, heading).filter(({ marks }) => (only ?? marks.on) === marks.on);
    for (const [index, { hosts, commands }] of blocks.entries()) {
      if (index > 0) await between?.();
      for (const host of hosts)
        for (const command of commands) {
          this.commandCount += command.split(/&&|;|\|+|\$\(/).length;
          const line = edit(this.#fillIn(command));
          const said = await (host.startsWith("db") ? this.typeOnMember(host, line) : this.#typeOrRepeat(line));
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

export class PairWithSmallHost extends Pair {
  constructor(engine: Engine, others: HostName[] = []) {
    super(["mon1", ...others], engine);
  }

  override async powerOn(): Promise<void> {
    await super.powerOn();
    const { mon1, db1, db2 } = this.at;
    await allowSsh(mon1, [db1, db2]);
    await allowSsh(db2, [mon1]);
    for (const host of [mon1, db2]) await host.type(ALLOW_RECEIVER);
  }

  /** `powerOn` has built the packages outside, because a test host cannot download anything. */
  protected override typeAtDesk(line: string): Promise<string> {
    return this.at.mon1.type(line === PACKAGE ? "mkdir dist; ln -s /share dist/packages" : line);
  }
}
