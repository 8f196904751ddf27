/** What the jobs of `upgrade to` do to a simulated host's two data directories. Spec: UPGRADE-2 */
import type { AgentPorts } from "./agent.ts";
import type { Host } from "./host.ts";
import { isPrefixOf, type Log, SYSTEM_ID, upgraded } from "./log.ts";
import type { Directory } from "./server.ts";
import type { JobRun, UpgradeOrder } from "#shared/domain/messages.ts";

/** As in the agent's unit. */
const RESTART_MS = 500;
const DONE = { state: "done" } as const;
const FAILED = { state: "failed", code: "tool-failed" } as const;

export class UpgradingHost {
  readonly #host: Host;
  readonly #ports: AgentPorts;
  /** The old version's directory, while the agent uses the new one. */
  #old: Directory | null = null;
  /** `pg_upgrade` or a new server has written to the old directory's files. */
  #isSpoilt = false;
  /** What replicas fetch: the old log as `pg_upgrade` has found it, and the new one. */
  #catalog: { old: Log; fresh: Log } | null = null;

  constructor(ports: AgentPorts, host: Host) {
    this.#ports = ports;
    this.#host = host;
  }

  /** Does what a job does at once, and returns what ends it. A job that is killed has done only the first. */
  begin(order: UpgradeOrder | undefined): { takesMs: number; end: () => Partial<JobRun> } {
    const { random, world, scenario } = this.#ports;
    if (!order) throw new Error("the reply does not say which job of the upgrade to run");
    if (order.job === "convert") this.#beginConversion();
    if (order.job === "enter" && !this.#old) this.#host.server.stopInOrder();
    const fails = world.chaos && random.chance(scenario.taskFailureP);
    return { takesMs: random.between(100, 2_500), end: () => (fails ? FAILED : this.#end(order)) };
  }

  #beginConversion(): void {
    const { hosts, checkers } = this.#ports;
    const log = this.#old?.log;
    const hasAll = (other: Host): boolean => !!log && other !== this.#host && isPrefixOf(log, other.server.log);
    if (!hosts.some(hasAll)) checkers.fail("upgrade", `${this.#host.name} links its files, and no replica has its log`);
    this.#isSpoilt = true;
  }

  #end({ job, to, primary }: UpgradeOrder): Partial<JobRun> {
    const { server } = this.#host;
    switch (job) {
      case "check":
      case "prepare":
        return to === server.major + 1 && !this.#old ? { ...DONE, upgrade: { rehearsedMs: 2_000 } } : FAILED;
      case "enter":
        if (!this.#old) this.#old = this.#reconfigure({ ...server.directory, major: to, isEmpty: true });
        return DONE;
      case "convert":
        return this.#convert();
      case "link":
        return this.#link(this.#ports.hostOf(primary));
      case "leave":
        return this.#leave();
      case "discard":
        return this.#old ? FAILED : DONE;
      case "finish":
        [this.#old, this.#isSpoilt, this.#catalog] = [null, false, null];
        return DONE;
      case "settle":
        return DONE;
    }
  }

  /** Returns the directory that was in use. */
  #reconfigure(directory: Directory): Directory {
    const host = this.#host;
    const before = host.server.directory;
    host.server.use(directory);
    // The job's result is stored before the agent ends.
    this.#ports.world.after(0, () => host.crashAgent(RESTART_MS));
    return before;
  }

  #convert(): Partial<JobRun> {
    const { server } = this.#host;
    if (!this.#old || this.#old.shutdownLsn === null) return FAILED;
    const systemId = String(BigInt(SYSTEM_ID) + BigInt(Math.ceil(this.#ports.world.nowMs)));
    this.#catalog = { old: this.#old.log, fresh: upgraded(this.#old.log, systemId) };
    server.use({ ...this.#old, major: server.major, log: this.#catalog.fresh });
    return { ...DONE, upgrade: { systemId } };
  }

  #link(primary: Host | null): Partial<JobRun> {
    const [{ name, server }, { network }] = [this.#host, this.#ports];
    if (!server.isEmpty) return DONE;
    if (!primary?.agent?.isAlive || !network.reaches(name, primary.name)) return FAILED;
    const [catalog, old] = [primary.upgrading.#catalog, this.#old];
    if (!catalog) return FAILED;
    if (!old || !isPrefixOf(catalog.old, old.log)) return { state: "failed", code: "clone-failed" };
    server.use({ ...old, major: server.major, log: catalog.fresh });
    return DONE;
  }

  #leave(): Partial<JobRun> {
    const [old, { server }] = [this.#old, this.#host];
    if (!old) return DONE;
    const isUnusable = this.#isSpoilt || (!server.isEmpty && server.hasStarted);
    this.#reconfigure({ ...old, isEmpty: isUnusable });
    [this.#old, this.#isSpoilt, this.#catalog] = [null, false, null];
    return isUnusable ? { ...DONE, upgrade: { isUnusable: true } } : DONE;
  }
}
