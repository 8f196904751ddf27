/** Finds the incident report that a webhook sends along with an event. */
import type { ClusterState } from "#shared/core/cluster/state.ts";
import { statusOf } from "#shared/core/cluster/status.ts";
import type { Incident } from "#shared/protocol/incidents.ts";
import { attempt } from "../object/attempt.ts";
import type { LoggedEvent } from "../object/events.ts";
import type { Doubt } from "./record.ts";
import { reportIncident } from "./report.ts";
import { FOLLOWED, type IncidentTable } from "./table.ts";

/**
 * The event `problem-resolved` follows the end of a doubt within this time. Raising and resolving a different problem
 * would take longer.
 */
const JUST_NOW_MS = 18_000;

/** Returns the report to attach to `event`, if any. An error while building the report does not hold back the event. */
export function attachedIncident(table: IncidentTable, event: LoggedEvent, state: ClusterState): Incident | undefined {
  const { wallMs } = state.live;
  const found = attempt("incident", () => {
    const id = incidentIdOf(table, event, wallMs);
    return id === undefined ? null : reportIncident(table, { id, wallMs, problems: statusOf(state, "").problems });
  });
  return (found.ok && found.value) || undefined;
}

/** Returns the id of the incident that the event ends, or whose possible data loss it settles. */
function incidentIdOf(table: IncidentTable, event: LoggedEvent, wallMs: number): number | undefined {
  if (["primary-opened", "failover-completed", "switch-completed"].includes(event.kind)) return table.list(1)[0]?.id;
  if (event.kind !== "problem-resolved" || event.code !== "writes-lost") return undefined;
  const isSettled = ({ member, endedWallMs = 0 }: Doubt) =>
    member === event.member && wallMs - endedWallMs < JUST_NOW_MS;
  return table.list(FOLLOWED).find(({ doubts }) => doubts.some(isSettled))?.id;
}
