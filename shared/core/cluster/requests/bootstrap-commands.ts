/** Operators' commands before a dataservice is bootstrapped, and the view of what blocks its bootstrap. */
import { isInRecovery } from "../../../domain/messages.ts";
import type { MemberName } from "../../../domain/names.ts";
import { type ClusterResponse, type CommandOptions, refused, setAtOnce } from "../state/responses.ts";
import {
  forgetReports,
  hasDuplicateAgent,
  refusedAsDuplicate,
  resolveDuplicate,
} from "../identity/duplicate-agents.ts";
import { bootstrapFacts, evaluateBootstrap } from "../failover/bootstrap.ts";
import type { BootstrapBlocker } from "../state/events.ts";
import type { ClusterState, OperatorRequest, PhaseOf } from "../state/state.ts";
import { type StepContext, emit, setIdentity, setMember, setPhase, setState } from "../state/context.ts";
import { findOwnDurability } from "../members/own-durability.ts";
import { planDurability } from "../watch/adoption.ts";
import { BOOTSTRAP_PROBLEMS } from "../../../domain/problems/dataservice.ts";

/**
 * Handles a command before the bootstrap. Only three things are possible then: naming another first primary, keeping
 * the synchronous replication that the servers already have, and letting an agent that has lost its state back in.
 * Spec: FOUND-8
 */
export function handleBeforeBootstrap(
  ctx: StepContext,
  phase: PhaseOf<"founding">,
  request: OperatorRequest,
  options: CommandOptions,
): ClusterResponse {
  if (request.kind === "failover" && request.to !== null)
    return setFirstPrimary(ctx, phase, { primary: request.to, how: options });
  const { dataservice, members } = ctx.durable;
  if (request.kind === "set-durability" && Object.keys(members).some((name) => findOwnDurability(ctx, name) !== null))
    return planDurability(ctx, request.sync, options.logRequest);
  if (request.kind === "datasource-recover") {
    const { member } = request;
    if (options.force) return forgetAgent(ctx, member, options);
    if (hasDuplicateAgent(ctx, member)) return refusedAsDuplicate(ctx, member);
  }
  return refused(
    "not-founded",
    `dataservice '${dataservice}' is not bootstrapped yet: ${bootstrapView(ctx, phase).detail}`,
  );
}

/**
 * Names another member as the first primary. That needs force, unless the server that was named before is seen in
 * recovery. That server is usually a primary already, and its administrator may start it writable again, which would
 * give two primaries.
 */
function setFirstPrimary(
  ctx: StepContext,
  { primary: before }: PhaseOf<"founding">,
  { primary, how: { force, logRequest } }: { primary: MemberName; how: CommandOptions },
): ClusterResponse {
  const report = ctx.live.hosts[before]?.poll.server?.report;
  if (primary !== before && !isInRecovery(report) && !force) {
    return refused(
      "needs-force",
      `the server of '${before}@${ctx.durable.dataservice}' is not seen to be in recovery: it may accept writes if restarted. Stop it permanently, then \`set force true\` and \`failover to ${primary}\``,
    );
  }
  logRequest();
  return setAtOnce(ctx, "failover", (op) => {
    for (const { name, role: from } of Object.values(ctx.durable.members)) {
      const to = name === primary ? "primary" : "replica";
      if (from === to) continue;
      setMember(ctx, name, { role: to });
      emit(ctx, { kind: "role-changed", op, member: name, from, to }, op);
    }
    setPhase(ctx, { kind: "founding", primary, isForced: force });
  });
}

/**
 * Forgets the member's agent, so that the next agent with this member's token is accepted. That is safe before the
 * bootstrap, because there is no reign or promise that an agent could have forgotten.
 */
function forgetAgent(ctx: StepContext, name: MemberName, { logRequest }: CommandOptions): ClusterResponse {
  logRequest();
  return setAtOnce(ctx, "datasource-recover", () => {
    if (hasDuplicateAgent(ctx, name)) resolveDuplicate(ctx, name);
    setState(ctx, name, "offline", { kind: "none" });
    setIdentity(ctx, name, { startCount: 0, incarnation: null, place: null, systemId: null });
    forgetReports(ctx, name);
  });
}

export interface BootstrapView {
  /** The members whose agents have not reported recently, or never have. */
  waitsFor: MemberName[];
  /** What prevents the bootstrap although all have reported, and the members concerned. */
  obstacle: BootstrapBlocker | null;
  members: MemberName[];
  /** A sentence that describes `waitsFor` or `obstacle`, with the remedy. */
  detail: string;
}

/** Describes what keeps the dataservice from being bootstrapped, for the status and for refusals. Spec: FOUND-8 */
export function bootstrapView(state: ClusterState, phase: PhaseOf<"founding">): BootstrapView {
  const status = evaluateBootstrap(state, phase);
  const waitsFor = status.kind === "waiting" ? status.missing : [];
  const { why: obstacle, members } = status.kind === "blocked" ? status : { why: null, members: [] };
  const facts = bootstrapFacts(state, phase.primary, [...waitsFor, ...members]);
  return { waitsFor, obstacle, members, detail: BOOTSTRAP_PROBLEMS[obstacle ?? "not-founded"].why(facts) };
}
