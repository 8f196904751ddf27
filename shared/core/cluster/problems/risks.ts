/** What does no harm while the primary serves, and would hurt a failover. `validate` prints it below the problems. */
import type { MemberName } from "../../../domain/names.ts";
import { findConflicts, type SettingProblem } from "../../../domain/settings.ts";
import { isHeard, livingPrimary } from "../datasources.ts";
import { candidatesOf, eligibleMembers } from "../failover/candidates.ts";
import { promisedUntil } from "../lease/promises.ts";
import type { ClusterState } from "../state.ts";
import { listed, type ProblemView } from "./view.ts";

/** A poll is under way for less than this. So two clocks that are further apart do differ. */
const CLOCKS_APART_MS = 2_000;

/** The present risks. Spec: STATE-7 */
export function risksOf(state: ClusterState): ProblemView[] {
  const primary = livingPrimary(state);
  if (primary === null) return [];
  return [
    ...findConflicts(state.durable.settings).map(conflictRisk),
    promisesRisk(state, primary),
    ...lateReplays(state, primary),
    ...Object.keys(state.durable.members).map((name) => clockRisk(state, name)),
  ].filter((risk) => risk !== null);
}

/** A creation accepts such settings. */
function conflictRisk({ key, value, remedy }: SettingProblem): ProblemView {
  const detail = `The setting ${key} is ${value}, and contradicts others.`;
  return { member: null, code: "settings-conflict", detail, remedy: `Type \`set\`, and ${remedy}.` };
}

/** A primary needs promises only if its agent does not reach the coordinator. */
function promisesRisk(state: ClusterState, primary: MemberName): ProblemView | null {
  const until = promisedUntil(state);
  if (until === null) return null;
  const names = Object.keys(state.durable.members).filter(
    (name) => (state.live.hosts[name]?.poll.promises ?? []).length > 0,
  );
  const forS = Math.ceil((until - state.live.at) / 1_000);
  return {
    member: null,
    code: "promises-in-use",
    detail: `The agent of ${primary} did not reach the coordinator a moment ago: ${listed(names)} cannot replace ${primary} within the next ${forS} s.`,
    remedy: `If this comes again, look at the network between ${primary} and the coordinator.`,
  };
}

function lateReplays(state: ClusterState, primary: MemberName): ProblemView[] {
  const names = eligibleMembers(state, { epoch: state.durable.epoch }).filter((name) => name !== primary);
  return candidatesOf(state, names, null)
    .filter(({ member, isLate }) => isLate && !isPaused(state, member))
    .map(({ member }) => ({
      member,
      code: "replay-late",
      detail: `${member} has much log that it has not applied: as the next primary it would open late.`,
      remedy: `Look for a long query there, a configured delay or a slow disk.`,
    }));
}

/** A paused replay is a problem of its own. */
function isPaused({ live }: ClusterState, name: MemberName): boolean {
  const troubles = live.hosts[name]?.poll.server?.health.troubles ?? [];
  return troubles.some(({ code }) => code === "replay-paused");
}

function clockRisk(state: ClusterState, member: MemberName): ProblemView | null {
  const host = state.live.hosts[member];
  if (!host || !isHeard(state, member)) return null;
  const { at, wallMs } = state.live;
  const apartMs = host.poll.clocks.wallMs - (wallMs - (at - host.handledAt));
  if (Math.abs(apartMs) < CLOCKS_APART_MS) return null;
  const howFar = `${Math.round(Math.abs(apartMs) / 1_000)} s ${apartMs > 0 ? "ahead of" : "behind"}`;
  return {
    member,
    code: "clock-differs",
    detail: `The clock of ${member} is ${howFar} the coordinator's.`,
    remedy:
      "Let chronyd or systemd-timesyncd keep it. A clock that is set while a lease runs can stop a primary, or delay a failover.",
  };
}
