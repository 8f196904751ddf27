/**
 * What an agent has found out about why its primary server exited. The report contains no text from a log, and so no
 * statement or row data.
 */
export const EXIT_SIGNS = ["oom-killer", "no-space", "io-error", "shutdown-request"] as const;
export type ExitSign = (typeof EXIT_SIGNS)[number];

export interface ServerExit {
  /** The epoch that ended with this exit. */
  epoch: number;
  /** The signal that killed the server or one of its processes, such as `SIGKILL`. */
  signal: string | null;
  signs: ExitSign[];
}
