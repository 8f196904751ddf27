/** When an operator is told that a request has succeeded, and which hosts are then named as unconfirmed. */
import { backupsOf } from "#shared/core/cluster/backups.ts";
import { awaitedBy, unconfirmedHosts } from "#shared/core/cluster/confirmations.ts";
import type { ClusterEvent, ClusterStep, OperatorRequest } from "#shared/core/cluster/state.ts";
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
  const record = event.kind === "backup" && backupsOf(step.state).records[0];
  if (!record) return null;
  if (event.request.kind === "cancel") return change({ kind: "cancel-backup", member: record.member }, event, step);
  return backup({ kind: "begin-backup", member: event.request.member ?? record.member }, record.id);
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
  const [awaited, { version }] = [awaitedBy(after, event), after.durable];
  return {
    request,
    outcome: ({ state }) =>
      state.durable.confirmations?.some((each) => each.version === version)
        ? "running"
        : { unconfirmed: awaited ? unconfirmedHosts(state, { awaited, version }) : [] },
  };
}

function backup(request: Change, id: number): Begun {
  return {
    request,
    outcome: ({ state }) => {
      const { state: now = "failed" } = backupsOf(state).records.find((record) => record.id === id) ?? {};
      return now === "done" ? { unconfirmed: [] } : now;
    },
  };
}
