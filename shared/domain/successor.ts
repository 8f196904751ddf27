/** What a host that replaces another takes over from it, and how the coordinator knows that its data is new. */

/** Keys of `agent.toml`, such as `monitoring.port`, with their values. Null stands for a value that is not told. */
export type AgentKeys = Record<string, string | number | boolean | null>;

/** The limits of a report: its keys, and the characters of a name and of a value. */
export const MAX_AGENT_KEYS = { count: 64, name: 64, value: 512 } as const;

export interface Legacy {
  keys: AgentKeys;
  /** Whether the timer for backups was enabled. */
  hasTimer: boolean;
}

const COPY = "copy-";

/** The data incarnation of an agent whose state begins with a copy of the primary. */
export function incarnationOfCopy(random: string): string {
  return `${COPY}${random}`;
}

export function isIncarnationOfCopy(incarnation: string): boolean {
  return incarnation.startsWith(COPY);
}
