/** Operators' commands before a dataservice is founded, and what keeps it from being founded. */
import { isStandby } from "../../../domain/messages.ts";
import type { MemberName } from "../../../domain/names.ts";
import { type Answer, type CommandOptions, refused, setAtOnce } from "../responses.ts";
import { forgetReports, hasDuplicateAgent, refusedAsDuplicate, settleDuplicate } from "../identity/duplicate-agents.ts";
import { judgeBootstrap } from "../failover/bootstrap.ts";
import type { BootstrapObstacle } from "../events.ts";
import type { ClusterState, OperatorRequest, PhaseOf } from "../state.ts";
import { type StepContext, emit, setIdentity, setMember, setPhase, setState } from "../context.ts";
import { BOOTSTRAP_PROBLEMS } from "../../../domain/problems/dataservice.ts";

/**
 * Before the founding an operator can name another first primary, and readmit an agent that has lost its state.
 * Spec: FOUND-8
 */
export function beforeFounding(
  work: StepContext,
  phase: PhaseOf<"founding">,
  request: OperatorRequest,
  how: CommandOptions,
): Answer {
  if (request.kind === "failover" && request.to !== null) return nameFirst(work, phase, { primary: request.to, how });
  const { dataservice } = work.durable;
  if (request.kind === "datasource-recover") {
    const { member } = request;
    if (how.force) return forgetAgent(work, member, how);
    if (hasDuplicateAgent(work, member)) return refusedAsDuplicate(work, member);
  }
  return refused("not-founded", `dataservice '${dataservice}' is not founded yet: ${bootstrapOf(work, phase).detail}`);
}

/**
 * Names another first primary. As a rule the one named before is a primary already, and its owner may start it writable
 * again. So this needs force unless that server is seen in recovery.
 */
function nameFirst(
  work: StepContext,
  { primary: before }: PhaseOf<"founding">,
  { primary, how: { force, tell } }: { primary: MemberName; how: CommandOptions },
): Answer {
  const report = work.live.hosts[before]?.poll.server?.report;
  if (primary !== before && !isStandby(report) && !force) {
    return refused(
      "needs-force",
      `the server of '${before}@${work.durable.dataservice}' is not seen to be in recovery: started again it may accept writes. End it for good, then \`set force true\` and \`failover to ${primary}\``,
    );
  }
  tell();
  return setAtOnce(work, "failover", (op) => {
    for (const { name, role: from } of Object.values(work.durable.members)) {
      const to = name === primary ? "primary" : "replica";
      if (from === to) continue;
      setMember(work, name, { role: to });
      emit(work, { kind: "role-changed", op, member: name, from, to }, op);
    }
    setPhase(work, { kind: "founding", primary, isForced: force });
  });
}

/** Accepts the next agent with this member's token. Before the founding there is no reign or promise to forget. */
function forgetAgent(work: StepContext, name: MemberName, { tell }: CommandOptions): Answer {
  tell();
  return setAtOnce(work, "datasource-recover", () => {
    if (hasDuplicateAgent(work, name)) settleDuplicate(work, name);
    setState(work, name, "offline", { kind: "none" });
    setIdentity(work, name, { startCount: 0, incarnation: null, place: null, systemId: null });
    forgetReports(work, name);
  });
}

export interface BootstrapView {
  /** The members whose agents have not reported, or not recently. */
  waitsFor: MemberName[];
  /** What prevents the founding although all have reported, and the members concerned. */
  obstacle: BootstrapObstacle | null;
  members: MemberName[];
  /** The same as a sentence, with the remedy. */
  detail: string;
}

/** What keeps the dataservice from being founded. Spec: FOUND-8 */
export function bootstrapOf(state: ClusterState, phase: PhaseOf<"founding">): BootstrapView {
  const verdict = judgeBootstrap(state, phase);
  const waitsFor = verdict.kind === "waiting" ? verdict.missing : [];
  const { why: obstacle, members } = verdict.kind === "blocked" ? verdict : { why: null, members: [] };
  const facts = { dataservice: state.durable.dataservice, primary: phase.primary, members: [...waitsFor, ...members] };
  return { waitsFor, obstacle, members, detail: BOOTSTRAP_PROBLEMS[obstacle ?? "not-founded"].why(facts) };
}
