import type { HostName } from "../../support/harness/hosts/hosts.ts";
import { readSectionBlocks } from "../../support/harness/hosts/page.ts";
import { Desk, DESK_ADDRESS } from "./desk.ts";
import { PACKAGE, Pair } from "./pair.ts";

export const CLOUDFLARE_PAGE = "install/cloudflare.md";
const LOCAL_URL = `http://${DESK_ADDRESS}:8787`;

/** `wrangler dev` takes the place of the deployed Worker, and the desk has no ssh. */
export class PairOnCloudflare extends Pair {
  readonly desk = new Desk(this.hosts);

  override async typeAtDesk(line: string): Promise<string> {
    // `powerOn` has built the packages from the same sources.
    if (line === PACKAGE) return this.desk.type("npm ci");
    const target = /^scp .* root@(\w+):$/.exec(line)?.[1] as HostName | undefined;
    if (target) return this.at[target].type("ln -s /share/*.deb .");
    if (line !== "npm run deploy") return this.desk.type(line.replace(/^npx wrangler delete/, "$& --dry-run"));
    const output = await this.desk.deploy();
    if (!this.desk.isServing) {
      // The tests' receiver of webhooks has a private address.
      await this.desk.type("echo ALLOW_INSECURE_WEBHOOKS=true >> ~/interrex.env");
      await this.desk.type(`export REX_URL=${LOCAL_URL}`);
      await this.startCoordinator();
    }
    return output;
  }

  protected override async typeOnMember(host: HostName, line: string): Promise<string> {
    if (!line.includes("rex coordinator check")) return super.typeOnMember(host, line);
    const token = await this.desk.type("sed -n 's/^ADMIN_TOKEN=//p' ~/interrex.env");
    // Whether the latencies fit depends on how busy this machine is.
    return (await this.at[host].run(line.replace("https://interrex.example.workers.dev", LOCAL_URL), token)).output;
  }

  startCoordinator(): Promise<void> {
    return this.desk.serve(readSectionBlocks(CLOUDFLARE_PAGE, "Try it")[0]?.commands[0] ?? "");
  }

  /** db1 is the primary again, as after the page's first failover. */
  async restore(): Promise<void> {
    await this.rex("datasource db1 recover");
    await this.settled();
    await this.rex("switch to db1");
    await this.settled();
  }
}
