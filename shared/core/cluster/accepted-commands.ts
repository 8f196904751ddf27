/** Finds out which commands would work now. The status page offers only these, so it needs no copy of the rules. */
import type { LogEvent } from "./events.ts";
import { sitesOf } from "./sites.ts";
import type { ClusterState, OperatorRequest } from "./state.ts";
import { step } from "./step.ts";

const POLICIES = ["automatic", "manual", "maintenance"] as const;
const VERBS = ["recover", "online", "shun", "welcome", "acknowledge", "fail"] as const;

/** A command line as it is typed in the console, and the request that it sends. */
type Candidate = [words: string, request: OperatorRequest];

/**
 * Runs the usual commands without force through the state machine, and discards the resulting states. Returns the
 * command lines that would work.
 */
export function acceptedCommands(state: ClusterState): string[] {
  const members = Object.keys(state.durable.members);
  const moves = (kind: "switch" | "failover"): Candidate[] => [
    [kind, { kind, to: null }],
    ...members.map((to): Candidate => [`${kind} to ${to}`, { kind, to }]),
    ...sitesOf(state).map((site): Candidate => [`${kind} to site ${site}`, { kind, to: null, site }]),
  ];
  const candidates: Candidate[] = [
    ["recover", { kind: "recover" }],
    ["cancel", { kind: "cancel" }],
    ...POLICIES.map((policy): Candidate => [`set policy ${policy}`, { kind: "set-policy", policy }]),
    ...moves("switch"),
    ...moves("failover"),
    ...members.flatMap((member) =>
      VERBS.map((verb): Candidate => [`datasource ${member} ${verb}`, { kind: `datasource-${verb}`, member }]),
    ),
  ];
  return candidates.filter(([, request]) => wouldWork(state, request)).map(([words]) => words);
}

function wouldWork(state: ClusterState, command: OperatorRequest): boolean {
  const { at, originAt, wallMs } = state.live;
  const event = { kind: "command", command, by: "", force: false, at: at + originAt, wallMs } as const;
  const { answer, effects, events } = step(state, event);
  if (answer.kind !== "accepted") return false;
  // A new failover names its likely winner at once. If it names none, it would only wait and then fail.
  const has = (kind: LogEvent["kind"]): boolean => events.some((each) => each.kind === kind);
  if (command.kind === "failover" && has("operation-locked") && !has("candidate-chosen")) return false;
  // Some commands are accepted and fail at once, such as `recover` without a primary. For `cancel`, a failed operation
  // is the intended result.
  const hasFailed = effects.some(
    (effect) => effect.kind === "operation" && effect.record.op === answer.op && effect.record.state === "failed",
  );
  return !hasFailed || command.kind === "cancel";
}
