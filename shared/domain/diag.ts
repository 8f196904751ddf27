/** The interface between the console and the part of `rex diag` that collects data on this host. */

/** A part that could not be included in the diagnostic file. */
export interface MissingDiagPart {
  part: string;
  /** The code of the console's error. It is not redacted, and the result has it at the start of `why`. */
  code?: string;
  why: string;
}

export interface DiagRequest {
  /** The coordinator's responses by the name of the part, and the parts that it did not deliver. */
  answers: Record<string, unknown>;
  missing: MissingDiagPart[];
  /** The addresses of the coordinator. */
  names: string[];
  agentConfig: string | undefined;
  /** Log files to read on hosts without systemd's journal. */
  agentLog: string | undefined;
  coordinatorLog: string | undefined;
}

/** The result contains no secrets and no table data. */
export type Diagnose = (
  request: DiagRequest,
) => Promise<{ parts: Record<string, unknown>; missing: MissingDiagPart[] }>;
