/** What the console and this host's part of `rex diag` tell each other. */

/** A part that is not in the file. */
export interface Missing {
  part: string;
  why: string;
}

export interface DiagOrder {
  /** What the coordinator has answered, by the name of the part, and what it has not. */
  answers: Record<string, unknown>;
  missing: Missing[];
  /** The addresses of the coordinator. */
  names: string[];
  agentConfig: string | undefined;
  /** For hosts without systemd's journal. */
  agentLog: string | undefined;
  coordinatorLog: string | undefined;
}

/** What it returns holds no secret and no row. */
export type Diagnose = (order: DiagOrder) => Promise<{ parts: Record<string, unknown>; missing: Missing[] }>;
