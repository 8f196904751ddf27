/**
 * Checks the commits that a synchronous primary has acknowledged without a replica, as with `degrade`. Only an operator may give
 * them up. A failover that is refused for their sake must have a reason in what the coordinator has sent or heard. Spec: SYNC-15
 */
import type { LogEvent } from "#shared/core/cluster/state/events.ts";
import type { ReplyBody } from "#shared/core/cluster/state/state.ts";
import { SUSPECTED_RELEASE_MS } from "#shared/domain/continuing.ts";
import type { Poll } from "#shared/domain/messages.ts";
import type { FaultPorts } from "./faults.ts";
import type { Host } from "./host.ts";
import { isPrefixOf, type Log } from "./log.ts";
import type { Server, Write } from "./server.ts";
import type { SyncReset } from "./sync-resets.ts";

const CHECK_EVERY_MS = 500;
/** Longer than a poll, a freeze and an election take under any timing. */
const NEEDLESS_AFTER_MS = 20_000;
const REFUSALS = new Set(["commits-missing", "read-quorum-missing", "loss-exceeds-limit", "members-awaited"]);

interface LoneCommit {
  write: Write;
  epoch: number;
  /** A person had turned the wait off. The coordinator answers for this commit only once it has heard of that. */
  reset: SyncReset | null;
}

/** The time in which a primary was allowed to commit alone. `end` is its log when it was heard to wait again. */
interface Permit {
  version: number;
  end: Log | null;
}

export class LoneCommits {
  readonly #fail: (what: string) => void;
  readonly #servers: ReadonlyMap<string, Server>;
  #commits: LoneCommit[] = [];
  /** An operator has accepted a loss. That covers the next primary only. */
  #isAccepted = false;
  #lastEpoch = 0;
  readonly #permits = new Map<Server, Permit>();

  constructor(servers: ReadonlyMap<string, Server>, fail: (what: string) => void) {
    this.#servers = servers;
    this.#fail = fail;
  }

  acknowledged({ server, disk }: Host, write: Write): void {
    const commit = { write, epoch: disk.synced.attempted, reset: server.syncResets.current };
    if (commit.epoch >= this.#lastEpoch) this.#commits.push(commit);
  }

  /** The commits so far need not survive. */
  forget(): void {
    this.#commits = [];
  }

  stored(event: LogEvent): void {
    if (event.kind !== "operator-command") return;
    const isChoice = event.command === "failover" || event.command === "datasource-welcome";
    if ((isChoice && (event.force || event.acceptLoss)) || event.command === "upgrade-undo") this.#isAccepted = true;
  }

  /** A server has begun to accept writes. */
  opened({ name, server, disk }: Host): void {
    const epoch = disk.synced.attempted;
    if (epoch <= this.#lastEpoch) return;
    const lost = this.#commits.find(({ write, reset }) => !server.holds(write) && (reset?.isHeard ?? true));
    if (lost && !this.#isAccepted)
      this.#fail(`${name} becomes the primary, and lacks the write at ${lost.write.lsn}, which waited for no replica`);
    this.#commits = this.#commits.filter(({ write }) => server.holds(write)).slice(-1);
    [this.#lastEpoch, this.#isAccepted] = [epoch, false];
  }

  answered({ host, server: report }: Poll, { sync }: ReplyBody): void {
    const server = this.#servers.get(host);
    if (!server || !report) return;
    const permit = this.#permits.get(server);
    const used = report.phase === "open" ? report.sync : null;
    if (permit?.end === null && used && used.k > 0 && used.version > permit.version) permit.end = server.log;
    const isPrimary = report.phase === "open" || report.phase === "opening";
    if (isPrimary && !sync?.k) this.#permits.set(server, { version: sync?.version ?? 0, end: null });
  }

  /** Whether the coordinator cannot know that this server has every commit that waited for no replica. */
  isInDoubt(candidate: Server): boolean {
    return [...this.#permits.values()].some(({ end }) => end === null || !isPrefixOf(end, candidate.log));
  }
}

/** Fails if there is no primary for lack of commits, although a replica is known to have them all. */
export function watchRefusals(ports: Omit<FaultPorts, "random">): void {
  const { world, network, coordinator, hosts, checkers } = ports;
  let neededAtMs = 0;
  let answeredAtMs = 0;
  /** An operator on the old primary has had the time to release its commits. */
  let mayHaveReleased = false;
  const isHeard = ({ name, agent, isHalted }: Host): boolean =>
    agent?.isAlive === true &&
    !isHalted &&
    network.reaches(name, "coordinator") &&
    network.reaches("coordinator", name);
  const isReady = (host: Host): boolean => {
    const { server, name } = host;
    const { electorate, members } = coordinator.stored.durable;
    const isListed = electorate.members.includes(name) && !electorate.unconfirmed.includes(name);
    const isWanted = members[name]?.state !== "shunned" && members[name]?.replicator === undefined;
    return isHeard(host) && isListed && isWanted && server.isAnswering && !server.isDiskStuck;
  };
  const isNeedless = (): boolean => {
    const { phase, policy } = coordinator.stored.durable;
    if (phase.kind !== "vacant" || !REFUSALS.has(phase.code) || policy !== "automatic") return false;
    const old = hosts.find(({ name }) => name === phase.deposed);
    const replicas = hosts.filter((host) => host !== old);
    if (!old || coordinator.state === null) return false;
    const isLogRead = isHeard(old) && old.server.view().isWhole;
    const written = hosts.flatMap(({ server }) => server.acknowledged.slice(-1));
    return replicas.filter(isReady).some(({ server }) => {
      if (!written.every((write) => server.holds(write))) return false;
      if (isLogRead && old.server.isPrefixOf(server)) return true;
      return replicas.every(isReady) && !mayHaveReleased && !checkers.loneCommits.isInDoubt(server);
    });
  };
  const check = (): void => {
    const primary = hosts.find(({ server }) => server.accepts);
    if (primary && isHeard(primary) && coordinator.state !== null)
      [answeredAtMs, mayHaveReleased] = [world.nowMs, false];
    const isUnattended = coordinator.state === null || !hosts.some(isHeard);
    if (isUnattended && world.nowMs - answeredAtMs > SUSPECTED_RELEASE_MS - NEEDLESS_AFTER_MS) mayHaveReleased = true;
    if (!isNeedless()) neededAtMs = world.nowMs;
    if (world.nowMs - neededAtMs > NEEDLESS_AFTER_MS)
      checkers.fail("refusal", "no member is promoted, although one is known to have every commit");
    world.after(CHECK_EVERY_MS, check);
  };
  check();
}
