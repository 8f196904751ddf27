/**
 * Checks what ONLINE promises about a replica's data. An ONLINE replica has received what the primary had some time
 * ago, and its data is no older than reported.
 */
import { isDeciding } from "#shared/core/cluster/coordinators/installation.ts";
import { MEDIUM_SETTINGS } from "#shared/domain/timing.ts";
import { dataAgeMs } from "#shared/core/cluster/members/replication.ts";
import { isReporting, activePrimary } from "#shared/core/cluster/members/datasources.ts";
import type { ClusterState } from "#shared/core/cluster/state/state.ts";
import type { Checkers } from "./checkers.ts";
import type { Coordinator } from "./coordinator.ts";
import type { Host } from "./host.ts";
import type { World } from "./world.ts";

const POLL_EVERY_MS = 1_000;
/**
 * Allows for polls of the primary and of the replica that each come 3 s late, a late timer, and clocks that are as wrong as the
 * guarantees allow.
 */
const SLACK_MS = 8_000;

interface FreshnessPorts {
  world: World;
  checkers: Checkers;
  coordinator: Coordinator;
  hosts: readonly Host[];
}

export class Freshness {
  readonly #ports: FreshnessPorts;
  /** Where the primary's log ended at which time, within one reign and one incarnation of the coordinator. */
  #marks: { atMs: number; end: number }[] = [];
  #of = "";
  /** Since when each replica has been ONLINE without a break, with its agent heard. */
  #since = new Map<string, number>();
  /** Where each replica's log ended at the last look. */
  #ends = new Map<string, number>();
  /** When nobody could last tell what a replica lacked. */
  #untoldAtMs = new Map<string, number>();

  constructor(ports: FreshnessPorts) {
    this.#ports = ports;
  }

  watch(): void {
    this.#look();
    this.#ports.world.after(POLL_EVERY_MS, () => this.watch());
  }

  #look(): void {
    const { world, coordinator, hosts } = this.#ports;
    const state = coordinator.stateNow;
    const name = state && activePrimary(state);
    const primary = hosts.find((host) => host.name === name)?.server;
    const isJudged = state?.durable.policy === "automatic" && state.durable.restoration === null && isDeciding(state);
    const of = `${state?.live.generation} ${state?.durable.epoch}`;
    if (of !== this.#of || !isJudged || !name || !isReporting(state, name) || !primary?.accepts) this.#begin(of);
    if (!isJudged || !primary?.accepts) return;
    this.#marks.push({ atMs: world.nowMs, end: primary.log.end });
    for (const host of hosts) {
      // Neither side can report this gap: the primary refuses its own agent, and the replica's receiver is connected
      // but hangs.
      if (primary.refusal !== null && host.server.isDiskStuck) this.#untoldAtMs.set(host.name, world.nowMs);
      // Afterwards both have to poll first.
      const sinceUntoldMs = world.nowMs - (this.#untoldAtMs.get(host.name) ?? -Infinity);
      const isUntold = sinceUntoldMs <= SLACK_MS + slowestPollMs(state);
      if (host.server !== primary && !isUntold) this.#judge(state, host);
    }
  }

  #begin(of: string): void {
    this.#of = of;
    this.#marks = [];
    this.#since.clear();
  }

  #judge(state: ClusterState, { name, server }: Host): void {
    const { world, checkers } = this.#ports;
    const record = state.durable.members[name];
    const isClaimed = record?.state === "online" && record.replicator === undefined && isReporting(state, name);
    // With a restart MariaDB drops what it has received and not applied. It gets time to receive that again.
    const hasDropped = server.log.end < (this.#ends.get(name) ?? 0);
    this.#ends.set(name, server.log.end);
    if (!isClaimed || hasDropped) return void this.#since.delete(name);
    const since = this.#since.get(name) ?? world.nowMs;
    this.#since.set(name, since);
    const slackMs = SLACK_MS + slowestPollMs(state);
    const untilMs = world.nowMs - state.durable.settings.silentMs - slackMs;
    const had = this.#marks.findLast(({ atMs }) => atMs <= untilMs);
    if (since > untilMs || !had) return;
    if (server.log.end < had.end) checkers.fail("online", `${name} is ONLINE and lacks what was written long ago`);
    const oldest = this.#marks.find(({ end }) => end > server.applied);
    const ageMs = world.nowMs - (oldest?.atMs ?? world.nowMs);
    const toldMs = dataAgeMs(state, name) ?? Infinity;
    if (ageMs > toldMs + slackMs)
      checkers.fail("online", `the data of ${name} is ${ageMs.toFixed()} ms old, and ${toldMs.toFixed()} is told`);
  }
}

/** What a replica lacks shows with the primary's next poll, and then with its own. */
function slowestPollMs({ durable }: ClusterState): number {
  const pollMs = Object.values(durable.identities).map(({ slowPollMs }) => slowPollMs);
  const slowest = Math.max(durable.settings.pollMs, ...pollMs);
  return 3 * Math.max(0, slowest - MEDIUM_SETTINGS.pollMs);
}
