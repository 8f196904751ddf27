/**
 * Controls the lease firewall of one server for its agent. Its nftables table outlives the agent. The kernel closes the
 * port by itself when the lease ends, whatever has happened to the agent, its guardian and the server.
 *
 * If somebody deletes the table, the agent restores it at once, because the coordinator relies on the firewall, and
 * allows no time to stop the server. Spec: KERNEL-1
 */
import { randomBytes } from "node:crypto";
import { performance } from "node:perf_hooks";
import { leaseRemainingMs } from "#shared/core/member/lease.ts";
import type { FirewallRule } from "#shared/core/member/state.ts";
import type { Clocks } from "#shared/domain/clocks.ts";
import type { EngineOutcome } from "../../engine/engine.ts";
import { DeletionWatch } from "./deletions.ts";
import { type OtherPorts, countOrphans } from "./listeners.ts";
import { nft, SpareNft } from "./nft.ts";
import { NftSession } from "./nft-session.ts";
import type { FirewallRecord } from "./record.ts";
import {
  claimScript,
  TABLE_PREFIX,
  eraseScript,
  installScript,
  refreshScript,
  removeScript,
  type FirewallTarget,
  type OpenWindow,
} from "./ruleset.ts";
import { Deadline } from "../../os/deadline.ts";
import { pause, until } from "../../os/wait.ts";

const DEADLINE_MS = 1_000;
/** No client waits for a final removal, and a firewall that stays behind closes its port for good. */
const REMOVAL_DEADLINE_MS = 60_000;
/** The pause after a failure, so that retries do not take CPU time from the server. */
const RETRY_MS = 100;
/**
 * The longest time that the port stays closed because a dead server's sockets still have unsent bytes. After this time
 * the kernel has given up sending them.
 */
const ORPHANS_MS = 180_000;
/**
 * How long to wait for a dead server's sockets to disappear before the port is reopened. Within this time the kernel
 * retransmits their unsent bytes, and the closed port responds with a reset, which ends the socket.
 */
const RETRANSMISSION_MS = 2_000;
const ORPHANS_POLL_MS = 20;
/**
 * The delay before the rules are removed. Their removal is not urgent, and the successor that is being promoted needs
 * the CPU.
 */
const REMOVE_AFTER_MS = 300;

/** What the agent's loop needs of the firewall. */
export interface FirewallPort {
  /** Makes the kernel enforce `rule`. A newer rule replaces one that is still queued. Never rejects. */
  set: (rule: FirewallRule) => Promise<EngineOutcome>;
}

export class LeaseFirewall implements FirewallPort {
  /** The table and its ports. `otherPorts` are those for which the rules were last installed. */
  #target: FirewallTarget;
  readonly #otherPorts: OtherPorts | null;
  readonly #now: () => Clocks;
  readonly #record: FirewallRecord | null;
  /** The name under which this process registers as the firewall's owner. */
  readonly #agent = `agent_${randomBytes(8).toString("hex")}`;
  readonly #extensions = new NftSession();
  readonly #deletions: DeletionWatch;
  #hasClaimed = false;
  #spare: SpareNft | null = null;
  /** The rule that the kernel enforces, as far as this process knows. */
  #installed: FirewallRule | null = null;
  #requests = 0;
  #tail: Promise<unknown> = Promise.resolve();

  constructor(
    target: FirewallTarget,
    now: () => Clocks,
    record: FirewallRecord | null = null,
    otherPorts: OtherPorts | null = null,
  ) {
    this.#target = target;
    this.#otherPorts = otherPorts;
    this.#now = now;
    this.#record = record;
    this.#deletions = new DeletionWatch(target.table, () => {
      this.#tail = this.#tail.then(() => this.#restore()).catch(() => {});
    });
  }

  /**
   * Prepares for a server that may be opened behind this firewall. While no rules are installed, a spare `nft` process
   * waits to install them.
   */
  keepReady(): void {
    if (this.#spare === null) this.#otherPorts?.watch();
    this.#spare ??= new SpareNft();
  }

  /**
   * Checks whether the kernel would accept the table, without changing anything. If it refuses only the rules that
   * rewrite packets, those are left out from now on.
   */
  async probe(): Promise<EngineOutcome> {
    const full = await this.#trial(this.#target);
    if (full.ok || full.code !== "nft-refused") return full;
    const target = { ...this.#target, canRewrite: false };
    const plain = await this.#trial(target);
    if (plain.ok) this.#target = target;
    return plain;
  }

  #trial(target: FirewallTarget): Promise<EngineOutcome> {
    const openWindow = { kind: "timed", forMs: 1_000, untilWallMs: this.#now().wallMs } as const;
    const script = claimScript(target, this.#agent) + installScript(target, this.#agent, openWindow);
    return nft(script, { deadlineMs: 2 * DEADLINE_MS, isTrial: true });
  }

  set(rule: FirewallRule): Promise<EngineOutcome> {
    this.#requests += 1;
    const serial = this.#requests;
    const isSuperseded = () => this.#requests !== serial;
    const done = this.#tail.then(() => (isSuperseded() ? OVERTAKEN : this.#apply(rule, isSuperseded)));
    this.#tail = done;
    return done;
  }

  async #apply(rule: FirewallRule, isSuperseded: () => boolean): Promise<EngineOutcome> {
    const outcome = await this.#attempt(rule, isSuperseded);
    if (outcome.ok) this.#installed = rule;
    else if (outcome !== OVERTAKEN) {
      // A failed nftables update may still have been applied, so the installed rule is now unknown.
      this.#installed = null;
      await pause(RETRY_MS);
    }
    return outcome;
  }

  /** Tries once to apply the rule. Never throws, because the requests queued behind this one must still run. */
  async #attempt(rule: FirewallRule, isSuperseded: () => boolean): Promise<EngineOutcome> {
    try {
      return await (this.#hasClaimed ? this.#enforce(rule, isSuperseded) : this.#claimAndEnforce(rule, isSuperseded));
    } catch (error) {
      return { ok: false, code: "door-failed", detail: String(error) };
    }
  }

  /**
   * Registers this agent as the firewall's owner, and then applies the rule. From then on the kernel refuses delayed
   * nftables updates of an earlier agent.
   */
  async #claimAndEnforce(rule: FirewallRule, isSuperseded: () => boolean): Promise<EngineOutcome> {
    const claimed = await this.#claim();
    return claimed.ok ? this.#enforce(rule, isSuperseded) : claimed;
  }

  async #claim(): Promise<EngineOutcome> {
    const outcome = await nft(claimScript(this.#target, this.#agent), { deadlineMs: DEADLINE_MS });
    this.#hasClaimed = outcome.ok;
    return outcome;
  }

  async #enforce(rule: FirewallRule, isSuperseded: () => boolean): Promise<EngineOutcome> {
    if (this.#reopens(rule))
      await until({ everyMs: ORPHANS_POLL_MS, deadline: new Deadline(RETRANSMISSION_MS) }, () => !this.#hasOrphans());
    switch (rule.kind) {
      case "none":
        return this.#remove(isSuperseded);
      case "endless":
        return this.#install(() => ({ kind: "endless" }));
      case "lease":
        return this.#openFor(rule);
    }
  }

  /**
   * Whether `rule` reopens a closed port for another reign. Bytes that the server could not send in the previous reign
   * must not leave then. An agent that has just started does not know of that reign, and does not wait for them.
   * Spec: KERNEL-2
   */
  #reopens(rule: FirewallRule): boolean {
    const installed = this.#installed;
    if (installed?.kind !== "lease" || this.#computeWindow(installed) !== null) return false;
    return rule.kind === "endless" || (rule.kind === "lease" && rule.lease.epoch !== installed.lease.epoch);
  }

  #hasOrphans(): boolean {
    return [this.#target.port, ...(this.#target.otherPorts ?? [])].some((port) => countOrphans(port) > 0);
  }

  /** Extends the firewall's lease, or reinstalls the rules if they have expired, were removed, or miss a port. */
  async #openFor(rule: Extract<FirewallRule, { kind: "lease" }>): Promise<EngineOutcome> {
    if (this.#installed?.kind === "lease" && this.#coversAllPorts()) {
      const openWindow = this.#computeWindow(rule);
      if (openWindow === null) return LEASE_OVER;
      if ((await this.#extensions.run(refreshScript(this.#target, openWindow), DEADLINE_MS)).ok) return { ok: true };
    }
    return this.#install(() => this.#computeWindow(rule));
  }

  /**
   * Reinstalls the rules of a lease if their table was deleted, or replaced by a saved copy. After the lease they close
   * the port. The agent's own installation also deletes the table, and then this changes nothing.
   */
  async #restore(): Promise<void> {
    const rule = this.#installed;
    if (rule?.kind !== "lease") return;
    const openWindow = this.#computeWindow(rule);
    const check = openWindow ? refreshScript(this.#target, openWindow) : `list set inet ${this.#target.table} lease\n`;
    const outcome = await nft(check, { deadlineMs: DEADLINE_MS });
    if (!outcome.ok && outcome.code === "nft-refused") await this.#install(() => this.#computeWindow(rule) ?? CLOSED);
  }

  #coversAllPorts(): boolean {
    return (this.#otherPorts?.current() ?? []).every((port) => this.#target.otherPorts?.includes(port));
  }

  /** Returns the remaining lease time, or null if the lease has expired. Spec: KERNEL-1 */
  #computeWindow({ lease }: Extract<FirewallRule, { kind: "lease" }>): Extract<OpenWindow, { kind: "timed" }> | null {
    const forMs = leaseRemainingMs(lease, lease.bootId, this.#now());
    return forMs <= 0 ? null : { kind: "timed", forMs, untilWallMs: lease.base.wallMs + lease.ttlMs };
  }

  /**
   * Installs the rules. If the kernel refuses them, this registers the agent as the owner again, and replaces whatever
   * table is there. That is needed after `nft flush ruleset`, which also removes the record of the owner, and after
   * restoring a saved ruleset, which brings an old table back.
   */
  async #install(currentWindow: () => OpenWindow | null): Promise<EngineOutcome> {
    const otherPorts = this.#otherPorts?.current() ?? [];
    const outcome = await this.#tryInstall(currentWindow(), { otherPorts, isNew: this.#installed?.kind === "none" });
    if (outcome.ok || outcome.code !== "nft-refused") return outcome;
    const claimed = await this.#claim();
    return claimed.ok ? this.#tryInstall(currentWindow(), { otherPorts, isNew: false }) : claimed;
  }

  async #tryInstall(
    openWindow: OpenWindow | null,
    options: { otherPorts: readonly number[]; isNew: boolean },
  ): Promise<EngineOutcome> {
    if (openWindow === null) return LEASE_OVER;
    const isRecorded = this.#record === null || this.#record.mayBeInstalled === true;
    if (!isRecorded) this.#record?.write();
    const target = { ...this.#target, otherPorts: options.otherPorts };
    const outcome = await nft(installScript(target, this.#agent, openWindow, options), {
      deadlineMs: DEADLINE_MS,
      spare: this.#spare,
    });
    if (outcome.ok) this.#deletions.start();
    // An nftables update that timed out may still have been applied. After any other failure it was not.
    if (outcome.ok || outcome.code === "nft-late") this.#target = target;
    if (!isRecorded && !outcome.ok && outcome.code !== "nft-late") this.#record?.clear();
    return outcome;
  }

  /**
   * Removes the firewall of a dead or read-only server, once the kernel holds none of that server's unsent bytes. Those
   * bytes may acknowledge a write that ran while the port was closed, so they must not leave.
   *
   * An agent that starts after the server's death looks for them at the configured port only. One that cannot look does
   * not remove the rules. Spec: KERNEL-2, KERNEL-3
   */
  async #remove(isSuperseded: () => boolean): Promise<EngineOutcome> {
    const endMs = performance.now() + ORPHANS_MS;
    await pause(REMOVE_AFTER_MS);
    const areOrphansLeft = () => !this.#isOpen() && this.#hasOrphans() && performance.now() < endMs;
    await until({ everyMs: ORPHANS_POLL_MS }, () => isSuperseded() || !areOrphansLeft());
    if (isSuperseded()) return OVERTAKEN;
    this.#extensions.end();
    this.#deletions.stop();
    const removed = await nft(removeScript(this.#target), { deadlineMs: DEADLINE_MS });
    if (removed.ok) {
      this.#record?.clear();
      this.#spare?.prepare();
    }
    return removed;
  }

  /** Whether traffic certainly passes now. If so, the firewall holds nothing back that its removal could release. */
  #isOpen(): boolean {
    const installed = this.#installed;
    if (installed?.kind !== "lease") return installed !== null;
    return leaseRemainingMs(installed.lease, installed.lease.bootId, this.#now()) > 1_000;
  }
}

const CLOSED: OpenWindow = { kind: "timed", forMs: 0, untilWallMs: 0 };
const OVERTAKEN: EngineOutcome = { ok: false, code: "overtaken", detail: "a newer rule came" };
const LEASE_OVER: EngineOutcome = {
  ok: false,
  code: "lease-over",
  detail: "the lease ended before the firewall was set",
};

/**
 * Lists the lease firewall tables in the kernel. The list is empty if this account may not list them. Throws if `nft`
 * does not answer.
 */
export async function listFirewalls(): Promise<string[]> {
  const outcome = await nft("list tables inet\n", { deadlineMs: REMOVAL_DEADLINE_MS });
  if (!outcome.ok && outcome.code === "nft-late") throw new Error(outcome.detail);
  if (!outcome.ok) return [];
  return [...(outcome.value ?? "").matchAll(/^table inet (\S+)$/gm)].flatMap(([, table]) =>
    table?.startsWith(TABLE_PREFIX) ? [table] : [],
  );
}

/** Removes a firewall whose server is gone for good, and the table that records its owner. */
export function removeFirewall(table: string): Promise<EngineOutcome> {
  return nft(eraseScript({ table, port: 0 }), { deadlineMs: REMOVAL_DEADLINE_MS });
}
