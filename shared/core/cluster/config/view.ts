/**
 * The configuration as it is shown to people: the document with its secrets masked, each member's version, and the
 * problems.
 */
import type { ConfigChange } from "../../../domain/config-change.ts";
import { SECRET_MASK } from "../../../domain/config-rules.ts";
import { canHoldSecret } from "../../../domain/host-settings.ts";
import type { MemberName } from "../../../domain/names.ts";
import { CONFIG_PROBLEMS } from "../../../domain/problems/config.ts";
import { type Problem, buildProblem } from "../../../domain/problems/declare.ts";
import { isSameVersion } from "../../../domain/server-config.ts";
import { isReporting, activePrimary } from "../members/datasources.ts";
import { getMemberEngine } from "../members/engines.ts";
import type { ClusterState } from "../state/state.ts";
import { getConfigState, getConfigReport } from "./orders.ts";
import { canCancelConfig } from "./requests.ts";
import type { ConfigContent } from "../../../domain/messages.ts";

interface MemberConfig {
  name: MemberName;
  number: number | null;
  state: "current" | "changing" | "behind" | "failed" | "unknown";
  detail: string;
}

export interface ConfigView extends ConfigContent {
  number: number;
  wallMs: number | null;
  previous: (ConfigContent & { number: number }) | null;
  change: { op: number; number: number; waitsFor: string } | null;
  members: MemberConfig[];
}

export function configView(state: ClusterState): ConfigView {
  const { current, previous, change } = getConfigState(state);
  return {
    number: current.number,
    wallMs: current.number === 0 ? null : current.wallMs,
    ...maskSecrets(state, current),
    previous: previous && { number: previous.number, ...maskSecrets(state, previous) },
    change: change && { op: change.op, number: change.document.number, waitsFor: describeWait(change) },
    members: Object.keys(state.durable.members).map((name) => memberConfig(state, name)),
  };
}

function maskSecrets(state: ClusterState, { settings, hba }: ConfigContent): ConfigContent {
  const engine = getMemberEngine(state, activePrimary(state) ?? "");
  // Until a member has reported, the engine is only a guess, so MySQL's secret settings are masked too.
  const isGuess = !Object.values(state.live.hosts).some(({ poll }) => poll.server);
  const isSecret = (name: string): boolean => canHoldSecret(engine, name) || (isGuess && canHoldSecret("mysql", name));
  return {
    settings: Object.fromEntries(
      Object.entries(settings).map(([name, value]) => [name, isSecret(name) ? SECRET_MASK : value]),
    ),
    hba: hba.map((line) => line.replaceAll(/(passwd|secrets?)=(?:"[^"]*(?:"|$)|\S)+/gi, `$1=${SECRET_MASK}`)),
  };
}

function memberConfig(state: ClusterState, name: MemberName): MemberConfig {
  if (!isReporting(state, name)) return { name, number: null, state: "unknown", detail: "" };
  const { current, change } = getConfigState(state);
  const held = getConfigReport(state, name);
  const { number, run } = held;
  if (change?.reached.includes(name)) return { name, number, state: "changing", detail: "" };
  const isApplying = run?.id.startsWith("v") === true && !run.outcome;
  if (isSameVersion(held, current) && !isApplying) return { name, number, state: "current", detail: "" };
  return run?.outcome?.ok === false
    ? { name, number, state: "failed", detail: run.outcome.detail }
    : { name, number, state: "behind", detail: "" };
}

/**
 * Reports the members that have failed to apply the current document. During a
 * change there are none. Spec: CONFIG-5
 */
export function configProblems(state: ClusterState): Problem[] {
  const { config, members } = state.durable;
  if (!config || config.change) return [];
  const { number } = config.current;
  return Object.keys(members).flatMap((member) => {
    const { state: held, detail } = memberConfig(state, member);
    if (held !== "failed") return [];
    return buildProblem(CONFIG_PROBLEMS, "config-not-applied", { member, number, said: detail });
  });
}

/** Describes the change under way as an operation, for the status. */
export function configOperation(state: ClusterState) {
  const { change } = getConfigState(state);
  if (!change) return null;
  const { op, kind, step } = change;
  return { op, kind, step: step.kind, waitsFor: describeWait(change), canCancel: canCancelConfig(state, change) };
}

function describeWait({ step, failure }: ConfigChange): string {
  const which = failure === null ? "the new configuration" : "the former configuration";
  switch (step.kind) {
    case "trying":
      return `the members to try ${which}`;
    case "applying":
      return `${step.member} to apply ${which}`;
    case "restarting":
      return `the server of ${step.member} to restart with ${which}`;
    case "streaming":
      return `replication with ${which} on ${step.member}`;
    case "verifying":
      return `${step.member} to read ${which} back`;
    case "stopping":
      return "the end of its restart or switch, to put the former configuration back";
  }
}
