/** What a primary's agent tells a connector that has a cancel for one of the server's sessions. Spec: COMMIT-2 */

export interface SessionQuestion {
  /** The server's id of the session. */
  session: number;
  /** `snapshot` and `mark` of earlier answers. */
  since?: string | undefined;
  mark?: string | undefined;
}

export interface SessionState {
  /** The TCP port from which the session comes, or null if it has none or is unknown. */
  port: number | null;
  isEncrypted: boolean;
  /** With `flushing` it may be about to wait for a replica. An unknown session counts as `running`. */
  activity: "idle" | "running" | "flushing" | "waiting";
  /** For how long its statement has been running. */
  ageMs: number;
  /** Identifies the commits that have ended so far. */
  snapshot: string;
  /** The end of the server's log. */
  mark: string;
  /** Enough replicas have the log up to the question's `mark`, or else up to its end. Or no commit has ended `since`. */
  isReplicated: boolean;
}

/** Null if commits wait for no replica, or if the agent is too old to tell. Undefined if there is no answer. */
export type SessionAnswer = SessionState | null | undefined;

/** A rejection counts as no answer. */
export type InspectSession = (member: string, question: SessionQuestion) => Promise<SessionAnswer>;
