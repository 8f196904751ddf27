/** Finds what is wrong with the servers of a watched dataservice, and what blocks its adoption. Spec: TRIAL-4 */
import type { MemberName } from "../../../domain/names.ts";
import { BOOTSTRAP_PROBLEMS } from "../../../domain/problems/dataservice.ts";
import { type Problem, buildProblem, withFullStop } from "../../../domain/problems/declare.ts";
import { ADOPTION_PROBLEMS, WATCH_PROBLEMS } from "../../../domain/problems/watch.ts";
import { hasReported, isReporting } from "../members/datasources.ts";
import { bootstrapFacts, evaluateBootstrap } from "../failover/bootstrap.ts";
import { recentMs } from "../members/replication.ts";
import type { ClusterState, MemberRecord } from "../state/state.ts";
import { asIfManaged, observedPrimary, findReplicationSource, writableMembers } from "../members/watched.ts";

/** Lists the problems of the observed servers. With `isStrict` it includes those that may be over in a moment. */
export function observedProblems(state: ClusterState, { isStrict = false } = {}): Problem[] {
  const [members, primary] = [writableMembers(state), observedPrimary(state)];
  const records = Object.values(asIfManaged(state).durable.members);
  // Until every agent is set up, the primary may be on a host that does not report yet.
  const isKnown = state.durable.watch?.primary !== null || records.every(({ name }) => isReporting(state, name));
  // If a replica still streams, the primary's server may be running while only its agent is gone. The silent agent is
  // reported as a separate problem.
  const isAnyStreaming = records.some(
    ({ name }) => isReporting(state, name) && state.live.hosts[name]?.poll.server?.receiver.state === "streaming",
  );
  const mayServe = isAnyStreaming && state.durable.watch?.loss?.how === "silent";
  const code = members.length > 1 ? "several-writable" : "watched-no-primary";
  return [
    ...(primary === null && ((isKnown && !mayServe) || members.length > 1)
      ? [buildProblem(WATCH_PROBLEMS, code, { members })]
      : []),
    ...records.flatMap((record) => memberProblem(state, record, { primary, isStrict }) ?? []),
  ];
}

function memberProblem(
  state: ClusterState,
  { name: member, role, reason }: MemberRecord,
  { primary, isStrict }: { primary: MemberName | null; isStrict: boolean },
): Problem | null {
  const problem = (code: Exclude<keyof typeof WATCH_PROBLEMS, "watched-no-primary" | "several-writable">, said = "") =>
    buildProblem(WATCH_PROBLEMS, code, { member, said });
  const server = state.live.hosts[member]?.poll.server;
  if (!hasReported(state, member)) return problem("watched-unreported");
  if (!server || !isReporting(state, member))
    return isStrict || state.live.at >= recentMs(state) ? problem("watched-silent") : null;
  const { report, receiver } = server;
  if (report.state !== "running")
    return problem("watched-server-down", report.state === "unresponsive" ? "not answering its agent" : report.state);
  if (role === "primary" || primary === null) return null;
  if (reason.kind === "diverged") return problem("watched-not-replicating", "it has writes that the primary lacks");
  const isStreaming = receiver.state === "streaming";
  if (reason.kind !== "not-replicating" && (isStreaming || !isStrict)) return null;
  return problem("watched-not-replicating", isStreaming ? "it makes no progress" : "it receives nothing");
}

/** Lists what the agents report that blocks managing their hosts: another manager, or a host that is not ready. */
export function hostBlockers(state: ClusterState): Problem[] {
  return Object.keys(state.durable.members).flatMap((member) => {
    const report = state.live.hosts[member]?.poll.watch;
    if (!report || !isReporting(state, member)) return [];
    const { lacks, manager } = report;
    const acting = { member, name: manager.name, said: manager.remedy };
    const lacking = { member, said: lacks.map(withFullStop).join(" ") };
    return [
      manager.state === "acting" ? buildProblem(ADOPTION_PROBLEMS, "other-manager", acting) : null,
      lacks.length > 0 ? buildProblem(ADOPTION_PROBLEMS, "host-not-ready", lacking) : null,
    ].filter((problem) => problem !== null);
  });
}

/**
 * Lists the members whose agents cannot tell whether another manager acts on their servers. The operator must confirm
 * with `adopt --force` that none does.
 */
export function unseenManagers(state: ClusterState): Problem[] {
  return Object.keys(state.durable.members)
    .filter(
      (name) =>
        isReporting(state, name) && (state.live.hosts[name]?.poll.watch?.manager.state ?? "unknown") === "unknown",
    )
    .map((member) => buildProblem(ADOPTION_PROBLEMS, "manager-unseen", { member, name: "", said: "" }));
}

/**
 * Lists everything that blocks `adopt` even with force. It is empty only if exactly one server is writable, and all
 * others replicate from it. A replica whose upstream has an address that is no member's counts as replicating from the
 * primary, if their logs agree. Spec: TRIAL-4
 */
export function adoptionBlockers(state: ClusterState): Problem[] {
  const observed = observedProblems(state, { isStrict: true });
  const primary = observedPrimary(state);
  if (primary === null || observed.length > 0) return [...observed, ...hostBlockers(state)];
  const cascades = Object.keys(state.durable.members).flatMap((member) => {
    const said = member === primary ? primary : (findReplicationSource(state, member) ?? primary);
    return said === primary ? [] : buildProblem(ADOPTION_PROBLEMS, "replica-cascades", { member, said });
  });
  const known = [...cascades, ...hostBlockers(state)];
  return known.length > 0 ? known : bootstrapBlockers(state, primary);
}

function bootstrapBlockers(state: ClusterState, primary: MemberName): Problem[] {
  const status = evaluateBootstrap(state, { kind: "founding", primary, isForced: false });
  if (status.kind === "ready" && status.how === "adopt") return [];
  const members = status.kind === "ready" ? [primary] : status.kind === "waiting" ? status.missing : status.members;
  const { why } = BOOTSTRAP_PROBLEMS[status.kind === "blocked" ? status.why : "not-founded"];
  const said = why(bootstrapFacts(state, primary, members));
  return [buildProblem(ADOPTION_PROBLEMS, "adoption-blocked", { said })];
}
