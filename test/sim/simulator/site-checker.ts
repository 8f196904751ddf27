/** What sites promise, judged by the servers' own logs. Spec: SITE-1, SITE-2, SITE-3, SITE-4 */
import type { ClusterStep, DurableState } from "#shared/core/cluster/state/state.ts";
import type { Server, Write } from "./server.ts";

export class SiteChecker {
  readonly #servers: ReadonlyMap<string, Server>;
  readonly #fail: (what: string) => void;
  #durable: DurableState | null = null;
  /** The sites in which a primary may be elected: that of the last open one, and those that operators have named since. */
  #allowed = new Set<string | undefined>();
  #hasLeftSite = false;
  #isAdapting = false;
  /** Whether `syncSite` was changed, and the hosts have yet to confirm that, or never did. */
  #change: "confirmed" | "awaited" | "unconfirmed" = "confirmed";
  /** The primary of which the operator was told that nothing would be lost. */
  #lossless: Server | undefined;

  constructor(servers: ReadonlyMap<string, Server>, fail: (what: string) => void) {
    this.#servers = servers;
    this.#fail = fail;
  }

  persisted(before: DurableState, { state: { durable }, events }: ClusterStep): void {
    this.#durable = durable;
    if (durable.plan?.kind === "switch") this.#allowed.add(this.#siteOf(durable.plan.target));
    for (const event of events) {
      if (event.kind === "operator-command" && event.command === "datasource-welcome" && event.force)
        this.#allowed.add(this.#siteOf(event.member ?? ""));
      if (event.kind === "site-changed") this.#allowed.add(event.site ?? undefined);
      if (event.kind === "setting-changed" && event.setting === "syncSite") this.#change = "awaited";
      if (event.kind === "hosts-unconfirmed" && this.#change === "awaited") this.#change = "unconfirmed";
      if (event.kind === "durability-adapted") this.#isAdapting = true;
      if (event.kind === "failover-aborted") this.#lossless = undefined;
      if (event.kind === "primary-opened") this.#allowed = new Set([this.#siteOf(event.member)]);
      if (event.kind === "site-failover") {
        this.#allowed.add(event.site);
        this.#lossless = event.mayLose ? undefined : this.#servers.get(event.deposed);
      }
      if (event.kind === "epoch-minted") this.#judgeElected(before, event.member);
    }
    if (this.#change === "awaited" && !durable.confirmations) this.#change = "confirmed";
  }

  #judgeElected({ settings, epoch, reigns }: DurableState, name: string): void {
    const site = this.#siteOf(name);
    if (epoch === 0 || site === undefined) return void this.#allowed.add(site);
    if (settings.siteFailover === "manual" && !this.#allowed.has(site))
      this.#fail(`${name} is elected in site ${site}, and no operator asked for it`);
    // A switch that has lost its primary continues as a failover.
    this.#hasLeftSite ||=
      this.#durable?.plan?.step.kind !== "stopping" && site !== this.#siteOf(reigns.at(-1)?.member ?? "");
    const [old, next] = [this.#lossless, this.#servers.get(name)];
    this.#lossless = undefined;
    const lost = old?.acknowledged.find((write) => old.holds(write) && !next?.holds(write));
    if (lost) this.#fail(`${name} lacks the acknowledged write at ${lost.lsn}, and no operator has accepted a loss`);
  }

  /** With `remote` and `block`, a commit has reached another site, until a failover has left one. */
  acknowledged(primary: Server, write: Write): void {
    const { settings, syncPolicy } = this.#durable ?? {};
    if (settings?.syncSite !== "remote" || syncPolicy?.onLoss !== "block" || this.#hasLeftSite) return;
    if (this.#change !== "confirmed") return;
    const remote = [...this.#servers.values()].filter(({ name }) => this.#siteOf(name) !== this.#siteOf(primary.name));
    // The default waits for no site whose replicas have yet to catch up.
    this.#isAdapting &&= !primary.syncNames.members.every((name) => remote.some((server) => server.name === name));
    if (!this.#isAdapting && remote.length >= syncPolicy.k && !remote.some((server) => server.holds(write)))
      this.#fail(`${primary.name} acknowledges the write at ${write.lsn}, which no other site has`);
  }

  #siteOf(name: string): string | undefined {
    return this.#durable?.identities[name]?.site;
  }
}
