/**
 * The types of the messages between agents and the coordinator, as the schemas in wire/ define them. Importing them
 * from here loads no schema. The field names are part of the protocol.
 */
import type { GUARANTEES } from "./wire/limits.ts";
import type { ReleaseCause } from "./wire/poll.ts";
import type { ServerHealth, ServerReport, UnloggedTables } from "./wire/server.ts";

export type * from "./wire/commands.ts";
export type * from "./wire/common.ts";
export type * from "./wire/configuration.ts";
export type * from "./wire/connector.ts";
export type * from "./wire/host.ts";
export type * from "./wire/jobs.ts";
export type * from "./wire/poll.ts";
export type * from "./wire/promises.ts";
export type * from "./wire/reply.ts";
export type * from "./wire/secrets.ts";
export type * from "./wire/server.ts";

/** Whether a server runs in recovery: read-only, and able to replicate. */
export function isInRecovery(report: ServerReport | undefined): report is Extract<ServerReport, { state: "running" }> {
  return report?.state === "running" && report.inRecovery;
}

/** Whether an agent that has released its epoch for this cause never starts its server at once. */
export function isLeftStopped(cause: ReleaseCause): boolean {
  return cause === "server-died" || cause === "commanded" || cause === "found-in-recovery";
}

export type Guarantee = (typeof GUARANTEES)[number];

export function formatUnloggedTables({ count, names }: UnloggedTables): string {
  return names.join(", ") + (count > names.length ? ` and ${count - names.length} more` : "");
}

/** A shorter wait for acknowledgements is not reported, because each report costs a poll. */
export const MIN_ACK_WAIT_MS = 2_000;

export type Padding = Pick<ServerHealth, "paddingBytes" | "paddingEnd">;

/** Copies only the padding fields. Without input, it returns a padding of 0 bytes. */
export function pickPadding(known: Padding | null | undefined): Padding {
  const { paddingBytes = 0, paddingEnd } = known ?? {};
  return paddingEnd === undefined ? { paddingBytes } : { paddingBytes, paddingEnd };
}

/** The health that is assumed for a server that has not been observed yet. */
export const UNKNOWN_HEALTH: ServerHealth = { troubles: [], commitWaitMs: null, logStart: null, paddingBytes: 0 };

/** The result value of a fence that left the server running read-only. Spec: PROOF-8 */
export const DEMOTED = "demoted";
