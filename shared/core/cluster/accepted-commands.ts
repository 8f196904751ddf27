/** Finds out which commands would work now. The status page offers only these, so it needs no copy of the rules. */
import type { LogEvent } from "./state/events.ts";
import { listSites } from "./members/sites.ts";
import type { ClusterState, OperatorRequest } from "./state/state.ts";
import { step } from "./step.ts";

const POLICIES = ["automatic", "manual", "maintenance"] as const;
const VERBS = ["recover", "online", "shun", "welcome", "acknowledge", "fail"] as const;

/** A command line as it is typed in the console, and the request that it sends. */
type CommandCandidate = [words: string, request: OperatorRequest];

/**
 * Runs the usual commands without force through the state machine, and discards the resulting states. Returns the
 * command lines that would work.
 */
export function acceptedCommands(state: ClusterState): string[] {
  const members = Object.keys(state.durable.members);
  const primaryChanges = (kind: "switch" | "failover"): CommandCandidate[] => [
    [kind, { kind, to: null }],
    ...members.map((to): CommandCandidate => [`${kind} to ${to}`, { kind, to }]),
    ...listSites(state).map((site): CommandCandidate => [`${kind} to site ${site}`, { kind, to: null, site }]),
  ];
  const candidates: CommandCandidate[] = [
    ["recover", { kind: "recover" }],
    ["cancel", { kind: "cancel" }],
    ...POLICIES.map((policy): CommandCandidate => [`set policy ${policy}`, { kind: "set-policy", policy }]),
    ...primaryChanges("switch"),
    ...primaryChanges("failover"),
    ...members.flatMap((member) =>
      VERBS.map((verb): CommandCandidate => [`datasource ${member} ${verb}`, { kind: `datasource-${verb}`, member }]),
    ),
  ];
  return candidates.filter(([, request]) => wouldWork(state, request)).map(([line]) => line);
}

function wouldWork(state: ClusterState, command: OperatorRequest): boolean {
  const { at, originAt, wallMs } = state.live;
  const event = { kind: "command", command, by: "", force: false, at: at + originAt, wallMs } as const;
  const { answer, effects, events } = step(state, event);
  if (answer.kind !== "accepted") return false;
  // A new failover names its likely winner at once. If it names none, it would only wait and then fail.
  const hasEvent = (kind: LogEvent["kind"]): boolean => events.some((each) => each.kind === kind);
  if (command.kind === "failover" && hasEvent("operation-locked") && !hasEvent("candidate-chosen")) return false;
  // Some commands are accepted and fail at once, such as `recover` without a primary. For `cancel`, a failed operation
  // is the intended result.
  const hasFailed = effects.some(
    (effect) => effect.kind === "operation" && effect.record.op === answer.op && effect.record.state === "failed",
  );
  return !hasFailed || command.kind === "cancel";
}
