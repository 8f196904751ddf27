/** Which report a webhook sends with an event. */
import type { ClusterState } from "#shared/core/cluster/state.ts";
import { statusOf } from "#shared/core/cluster/status.ts";
import type { Incident } from "#shared/protocol/incidents.ts";
import { attempt } from "../object/attempt.ts";
import type { LoggedEvent } from "../object/events.ts";
import type { Doubt } from "./record.ts";
import { reportIncident } from "./report.ts";
import { FOLLOWED, type IncidentTable } from "./table.ts";

/** A problem is resolved within this time of its end. Another one needs longer to be raised and resolved. */
const JUST_NOW_MS = 18_000;

/** A report that cannot be made does not hold the event back. */
export function attachedIncident(table: IncidentTable, event: LoggedEvent, state: ClusterState): Incident | undefined {
  const { wallMs } = state.live;
  const found = attempt("incident", () => {
    const id = incidentIdOf(table, event, wallMs);
    return id === undefined ? null : reportIncident(table, { id, wallMs, problems: statusOf(state, "").problems });
  });
  return (found.ok && found.value) || undefined;
}

/** The incident that the event ends, or the one whose loss it settles. */
function incidentIdOf(table: IncidentTable, event: LoggedEvent, wallMs: number): number | undefined {
  if (["primary-opened", "failover-completed", "switch-completed"].includes(event.kind)) return table.list(1)[0]?.id;
  if (event.kind !== "problem-resolved" || event.code !== "writes-lost") return undefined;
  const isSettled = ({ member, endedWallMs = 0 }: Doubt) =>
    member === event.member && wallMs - endedWallMs < JUST_NOW_MS;
  return table.list(FOLLOWED).find(({ doubts }) => doubts.some(isSettled))?.id;
}
