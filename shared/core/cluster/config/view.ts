/**
 * The configuration as it is shown to people: the document with its secrets masked, each member's version, and the
 * problems.
 */
import type { ConfigChange } from "../../../domain/config-change.ts";
import { MASK } from "../../../domain/config-rules.ts";
import { canHoldSecret } from "../../../domain/host-settings.ts";
import type { MemberName } from "../../../domain/names.ts";
import { CONFIG_PROBLEMS } from "../../../domain/problems/config.ts";
import { type Problem, problemOf } from "../../../domain/problems/declare.ts";
import { type ConfigContent, isSameVersion } from "../../../domain/server-config.ts";
import { isHeard, livingPrimary } from "../datasources.ts";
import { engineOf } from "../engines.ts";
import type { ClusterState } from "../state.ts";
import { configOf, reportOf } from "./orders.ts";
import { canCancelConfig, withOldAgents } from "./requests.ts";

interface MemberConfig {
  name: MemberName;
  number: number | null;
  state: "current" | "changing" | "behind" | "failed" | "agent-too-old" | "unknown";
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
  const { current, previous, change } = configOf(state);
  return {
    number: current.number,
    wallMs: current.number === 0 ? null : current.wallMs,
    ...masked(state, current),
    previous: previous && { number: previous.number, ...masked(state, previous) },
    change: change && { op: change.op, number: change.document.number, waitsFor: awaitedBy(change) },
    members: Object.keys(state.durable.members).map((name) => memberConfig(state, name)),
  };
}

function masked(state: ClusterState, { settings, hba }: ConfigContent): ConfigContent {
  const engine = engineOf(state, livingPrimary(state) ?? "");
  // Until a member has reported, the engine is only a guess, so MySQL's secret settings are masked too.
  const isGuess = !Object.values(state.live.hosts).some(({ poll }) => poll.server);
  const isSecret = (name: string): boolean => canHoldSecret(engine, name) || (isGuess && canHoldSecret("mysql", name));
  return {
    settings: Object.fromEntries(
      Object.entries(settings).map(([name, value]) => [name, isSecret(name) ? MASK : value]),
    ),
    hba: hba.map((line) => line.replaceAll(/(passwd|secrets?)=(?:"[^"]*(?:"|$)|\S)+/gi, `$1=${MASK}`)),
  };
}

function memberConfig(state: ClusterState, name: MemberName): MemberConfig {
  if (withOldAgents(state).includes(name)) return { name, number: null, state: "agent-too-old", detail: "" };
  if (!isHeard(state, name)) return { name, number: null, state: "unknown", detail: "" };
  const { current, change } = configOf(state);
  const held = reportOf(state, name);
  const { number, run } = held;
  if (change?.reached.includes(name)) return { name, number, state: "changing", detail: "" };
  const isApplying = run?.id.startsWith("v") === true && !run.outcome;
  if (isSameVersion(held, current) && !isApplying) return { name, number, state: "current", detail: "" };
  return run?.outcome?.ok === false
    ? { name, number, state: "failed", detail: run.outcome.detail }
    : { name, number, state: "behind", detail: "" };
}

/**
 * Reports the members that have failed to apply the current document, or whose agents are too old for it. During a
 * change there are none. Spec: CONFIG-5
 */
export function configProblems(state: ClusterState): Problem[] {
  const { config, members } = state.durable;
  if (!config || config.change) return [];
  const { number } = config.current;
  return Object.keys(members).flatMap((member) => {
    const { state: held, detail } = memberConfig(state, member);
    const isTooOld = held === "agent-too-old" && number > 0;
    if (held !== "failed" && !isTooOld) return [];
    return problemOf(CONFIG_PROBLEMS, "config-not-applied", { member, number, said: isTooOld ? null : detail });
  });
}

/** Describes the change under way as an operation, for the status. */
export function configOperation(state: ClusterState) {
  const { change } = configOf(state);
  if (!change) return null;
  const { op, kind, step } = change;
  return { op, kind, step: step.kind, waitsFor: awaitedBy(change), canCancel: canCancelConfig(state, change) };
}

function awaitedBy({ step, failure }: ConfigChange): string {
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
