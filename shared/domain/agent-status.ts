/** What an agent knows without its coordinator, as `rex agent status --json` prints it. */
import type { ContinueRefusal } from "./continuing.ts";
import type { Policy } from "./datasource.ts";
import type { ServerReport } from "./messages.ts";
import type { DataserviceName, HostName, MemberName } from "./names.ts";
import type { Epoch } from "./reign.ts";

/** A member whose promise the primary lacks, and why: its refusal, or what its response has shown. */
export interface Objection {
  member: MemberName;
  code: string;
}

/** Why the last primary does not try to resume. With `needs-operator`, `rex agent continue` would. */
export type ResumeBlocker = ContinueRefusal | "log-lost" | "needs-operator";

export interface AgentStatus {
  dataservice: DataserviceName;
  host: HostName;
  /** `last-primary` has stopped writing, and knows of no successor. `observer` is not bootstrapped, or only watches. */
  role: "primary" | "last-primary" | "replica" | "router" | "observer";
  /** The last primary that this agent knows of. It may have stopped since. */
  primary: MemberName | null;
  epoch: Epoch;
  policy: Policy;
  /** `silentMs` counts from the last reply, or from the agent's start if there was none. `refusal` is its error at the last poll. */
  coordinator: { isAnswering: boolean; silentMs: number; refusal?: { code: string; detail: string } };
  /** `startsInMs` is set if the agent will start a stopped server by itself. */
  server: { state: ServerReport["state"]; isStreaming: boolean; startsInMs: number | null } | null;
  /** `leftMs` counts the long promises of silent members. It is null in MAINTENANCE, where a lease does not expire. */
  lease: { leftMs: number | null; source: "coordinator" | "promises" } | null;
  missingPromises: Objection[];
  /** The members that an operator has excused from promising. */
  excused: MemberName[];
  /** On a primary. Its commits wait for `replicas`. `unawaited` lists those that an operator has dropped. */
  commits: { waitingMs: number; replicas: string[]; unawaited: MemberName[]; releaseInMs: number | null } | null;
  /** On the last primary: why it does not try to resume, or when it next does. */
  resuming: { blocker: ResumeBlocker | null; inMs: number | null } | null;
}
