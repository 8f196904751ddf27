/**
 * Checks what a command declares, at the moment at which it succeeds, against the hosts themselves.
 *
 * No coordinator can know the present. So a claim may have ceased to hold a moment ago, if no report that the coordinator has
 * received was observed after that.
 * Spec: COMMAND-1
 */
import type { ClusterEvent, ClusterState, ClusterStep, DurableState } from "#shared/core/cluster/state/state.ts";
import { OPERATOR_CHANGES, OPERATOR_COMMANDS, type Postcondition, type ShownLoss } from "#shared/domain/commands.ts";
import type { ServerReport } from "#shared/domain/messages.ts";
import type { Host } from "./host.ts";
import type { Log } from "./log.ts";
import { type Begun, begunBy } from "./outcomes.ts";
import { type Claim, CLAIMS, type Typed } from "./postconditions.ts";
import type { World } from "./world.ts";

/** The oldest news on which a success may rest. The simulated network delays a poll by up to 5 s. */
const MAX_NEWS_AGE_MS = 10_000;

const LETS_IN: ReadonlySet<string> = new Set([
  "recover",
  "datasource-recover",
  "datasource-welcome",
  "datasource-online",
  "datasource-provision",
  "datasource-restore",
]);

const ROWS = { ...OPERATOR_COMMANDS, ...OPERATOR_CHANGES };

function ensures({ request }: Typed): readonly Postcondition[] {
  return ROWS[request.kind].ensures;
}

interface Watched {
  claim: Claim;
  /** Infinity while it holds. */
  heldUntilMs: number;
}

interface Pending {
  coordinator: string;
  outcome: Begun["outcome"];
  typed: Typed;
  claims: Watched[];
}

export class CommandChecker {
  /** How often each command has succeeded, and was checked. */
  readonly checked: Record<string, number> = {};
  readonly #world: World;
  readonly #fail: (what: string) => void;
  readonly #hosts: Host[] = [];
  readonly #observedAtMs = new WeakMap<ServerReport, number>();
  readonly #shown = new WeakMap<ShownLoss, Log>();
  #pending: Pending[] = [];

  constructor(world: World, fail: (what: string) => void) {
    this.#world = world;
    this.#fail = fail;
  }

  watch(host: Host): void {
    this.#hosts.push(host);
  }

  observed(report: ServerReport): void {
    this.#observedAtMs.set(report, this.#world.nowMs);
  }

  /** An operator is asked to accept `loss`, whose member holds `log`. */
  shown(loss: ShownLoss, log: Log): void {
    this.#shown.set(loss, log);
  }

  /** A restored coordinator gives its operations' numbers out again. */
  restored(): void {
    this.#pending = [];
  }

  /** To be called whenever a server has changed. */
  look(): void {
    for (const host of this.#hosts)
      host.streamedUntilMs = host.server.stream ? Infinity : Math.min(host.streamedUntilMs, this.#world.nowMs);
    for (const { claims } of this.#pending) {
      for (const watched of claims)
        watched.heldUntilMs = watched.claim.holds() ? Infinity : Math.min(watched.heldUntilMs, this.#world.nowMs);
    }
  }

  stored(
    coordinator: string,
    { event, before, step }: { event: ClusterEvent; before: DurableState; step: ClusterStep },
  ): void {
    const begun = begunBy(event, step);
    if (begun) {
      const { request, outcome } = begun;
      const consent = request.kind === "failover" ? request.acceptLoss : undefined;
      const shown = typeof consent === "object" ? this.#shown.get(consent) : undefined;
      const [force, after] = [event.kind === "command" && event.force, step.state.durable];
      const typed = { request, atMs: this.#world.nowMs, force, hosts: this.#hosts, before, after, shown };
      // What an operator has since let in again need not be kept out.
      if (LETS_IN.has(request.kind))
        this.#pending = this.#pending.filter((each) => !ensures(each.typed).includes("no-clients"));
      const claims = ensures(typed).flatMap((name) => CLAIMS[name](typed));
      const watched = claims.map((claim) => ({ claim, heldUntilMs: claim.heldUntilMs ?? -Infinity }));
      this.#pending.push({ coordinator, outcome, typed, claims: watched });
    }
    this.look();
    this.#pending = this.#pending.filter((each) => {
      each.claims = each.claims.filter(({ claim }) => !claim.isReplaced?.(step.state.durable));
      const outcome = each.coordinator === coordinator ? each.outcome(step) : "running";
      if (typeof outcome === "object") this.#judge(each, outcome.unconfirmed, step.state);
      return outcome === "running";
    });
  }

  #judge({ typed: { request, atMs }, claims }: Pending, unconfirmed: readonly string[], state: ClusterState): void {
    this.checked[request.kind] = (this.checked[request.kind] ?? 0) + 1;
    // A host that was removed meanwhile has no part in it any more.
    const isNamed = ({ name }: Host): boolean =>
      unconfirmed.includes(name) || !state.durable.identities[name]?.startCount;
    const broken = claims.find(
      (watched) =>
        !watched.claim.of.some(isNamed) &&
        !(watched.claim.isPassing && watched.heldUntilMs >= atMs) &&
        !this.#isTrue(watched, state),
    );
    if (broken) this.#fail(`${JSON.stringify(request)} has succeeded, and it is not so that ${broken.claim.what}`);
  }

  #isTrue({ claim, heldUntilMs }: Watched, { live }: ClusterState): boolean {
    if (heldUntilMs === Infinity) return true;
    const isUnreported = ({ name }: Host): boolean => {
      const report = live.hosts[name]?.poll.server?.report;
      return (report === undefined ? 0 : (this.#observedAtMs.get(report) ?? 0)) <= heldUntilMs;
    };
    return this.#world.nowMs - heldUntilMs <= MAX_NEWS_AGE_MS && claim.of.some(isUnreported);
  }
}
