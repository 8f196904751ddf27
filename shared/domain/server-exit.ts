/** What an agent has found out about the end of its primary's server. It holds no text from a log, and so no statement or row. */
export const EXIT_SIGNS = ["oom-killer", "no-space", "io-error", "shutdown-request"] as const;
export type ExitSign = (typeof EXIT_SIGNS)[number];

export interface ServerExit {
  /** The epoch that it has ended. */
  epoch: number;
  /** Such as `SIGKILL`. It has ended the server, or one of its processes. */
  signal: string | null;
  signs: ExitSign[];
}
