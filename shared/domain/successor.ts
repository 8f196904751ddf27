/** What a host that replaces another takes over from it, and what tells its data and its stream from the old host's. */
import { isKnownToFirstAgents, type MemberName } from "./names.ts";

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

export const STREAM_TAG = /^[0-9a-f]{6}$/;

/**
 * The name under which a member's server streams and acknowledges. The old host's server may still do that under the member's own name,
 * so a host that has replaced it adds a tag. Every agent that can read the member's name can read this one. Spec: HOSTS-3
 */
export function streamNameOf(member: MemberName, tag: string | undefined): string {
  if (tag === undefined) return member;
  const suffix = `--${tag}`;
  return `${member.slice(0, (isKnownToFirstAgents(member) ? 32 : 63) - suffix.length)}${suffix}`;
}

/** Whether this is a member's name, with any tag or with none. */
export function isStreamOf(name: string, member: MemberName): boolean {
  return name === streamNameOf(member, /--([0-9a-f]{6})$/.exec(name)?.[1]) || name === member;
}
