/** When an operator is told that a request has succeeded, and which hosts are then named as unconfirmed. */
import { requiredConfirmation, unconfirmedHosts } from "#shared/core/cluster/operations/confirmations.ts";
import { getJobRecords } from "#shared/core/cluster/jobs/records.ts";
import type { ClusterEvent, ClusterStep, OperatorRequest } from "#shared/core/cluster/state/state.ts";
import type { ListedJobKind } from "#shared/domain/jobs.ts";
import type { Change, Typed } from "./postconditions.ts";

export interface Begun {
  request: Typed["request"];
  /** To be asked with this step, and with each later one that is stored. */
  outcome: (step: ClusterStep) => "running" | "failed" | { unconfirmed: readonly string[] };
}

/** Null unless the event is an operator's request, and was accepted. */
export function begunBy(event: ClusterEvent, step: ClusterStep): Begun | null {
  if (step.answer.kind === "refused") return null;
  if (event.kind === "command" && step.answer.kind === "accepted") return operation(event.command, step.answer.op);
  if (event.kind === "hosts") return change(event.change, event, step);
  if (event.kind === "settings") return change({ kind: "settings", change: event.change }, event, step);
  if (event.kind !== "job" || !("job" in event.request)) return null;
  const { job } = event.request;
  const [record] = getJobRecords(step.state, job);
  if (!record) return null;
  if (event.request.kind === "cancel") return change({ kind: `cancel-${job}`, member: record.member }, event, step);
  return listed({ kind: `begin-${job}`, member: event.request.member ?? record.member }, job, record.id);
}

/** `cancel` has succeeded when the operation has ended as cancelled. */
function operation(request: OperatorRequest, op: number): Begun {
  return {
    request,
    outcome: ({ effects }) => {
      const [ended] = effects.flatMap((effect) =>
        effect.kind === "operation" && effect.record.op === op && effect.record.state !== "running"
          ? effect.record
          : [],
      );
      if (!ended) return "running";
      const { code, unconfirmed = [] } = ended;
      return code === (request.kind === "cancel" ? "cancelled" : "") ? { unconfirmed } : "failed";
    },
  };
}

function change(request: Change, event: ClusterEvent, { state: after }: ClusterStep): Begun {
  const [awaited, { version }] = [requiredConfirmation(after, event), after.durable];
  return {
    request,
    outcome: ({ state }) =>
      state.durable.confirmations?.some((each) => each.version === version)
        ? "running"
        : { unconfirmed: awaited ? unconfirmedHosts(state, { awaited, version }) : [] },
  };
}

function listed(request: Change, job: ListedJobKind, id: number): Begun {
  return {
    request,
    outcome: ({ state }) => {
      const { state: now = "failed" } = getJobRecords(state, job).find((record) => record.id === id) ?? {};
      return now === "done" ? { unconfirmed: [] } : now;
    },
  };
}
