/** An operation as the API shows it: its record, with a transcript for people to read. */
import { copyOf } from "#shared/core/cluster/status.ts";
import type { ClusterState, OperationRecord } from "#shared/core/cluster/state.ts";
import type { OperationStatus } from "#shared/protocol/api.ts";
import { transcriptOf } from "#shared/protocol/transcript.ts";
import type { Store } from "./store.ts";

export function operationStatus(
  store: Store,
  record: OperationRecord,
  { state, ...names }: { dataservice: string; coordinator: string; state: ClusterState },
): OperationStatus {
  const { kind: command } = record;
  return {
    ...record,
    kind: publishedKind(command),
    command,
    ...(state.durable.operation?.op === record.op && copyOf(state)),
    transcript: transcriptOf(store.transcript(record.op), { ...names, operation: command }),
  };
}

/** Programs of the first release know no other kinds than these. */
function publishedKind(kind: OperationRecord["kind"]): OperationStatus["kind"] {
  if (kind === "datasource-provision" || kind === "datasource-restart" || kind === "datasource-upgraded") {
    return "datasource-recover";
  }
  if (kind === "coordinator-takeover") return "coordinator-restored";
  return kind === "restart" || kind === "cancel" ? "recover" : kind;
}
