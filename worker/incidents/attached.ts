/** Finds the incident report that a webhook sends along with an event. */
import type { ClusterState } from "#shared/core/cluster/state/state.ts";
import { buildStatus } from "#shared/core/cluster/views/status.ts";
import type { Incident } from "#shared/protocol/incidents.ts";
import { attempt } from "../object/attempt.ts";
import type { LoggedEvent } from "../object/events.ts";
import type { Doubt } from "./record.ts";
import { reportIncident } from "./report.ts";
import { INCIDENTS_TRACKED, type IncidentTable } from "./table.ts";

/**
 * Once a possible loss of writes is settled, its `problem-resolved` event follows within this time. Raising and
 * resolving a different problem would take longer, so an event within this window is about that loss.
 */
const RESOLUTION_WINDOW_MS = 18_000;

/** Returns the report to attach to `event`, if any. An error while building the report does not hold back the event. */
export function findAttachedIncident(
  table: IncidentTable,
  event: LoggedEvent,
  state: ClusterState,
): Incident | undefined {
  const { wallMs } = state.live;
  const found = attempt("incident", () => {
    const id = findIncidentId(table, event, wallMs);
    return id === undefined ? null : reportIncident(table, { id, wallMs, problems: buildStatus(state, "").problems });
  });
  return (found.ok && found.value) || undefined;
}

/** Returns the id of the incident that the event ends, or whose possible data loss it settles. */
function findIncidentId(table: IncidentTable, event: LoggedEvent, wallMs: number): number | undefined {
  if (["primary-opened", "failover-completed", "switch-completed"].includes(event.kind)) return table.list(1)[0]?.id;
  if (event.kind !== "problem-resolved" || event.code !== "writes-lost") return undefined;
  const isSettled = ({ member, endedWallMs = 0 }: Doubt) =>
    member === event.member && wallMs - endedWallMs < RESOLUTION_WINDOW_MS;
  return table.list(INCIDENTS_TRACKED).find(({ doubts }) => doubts.some(isSettled))?.id;
}
