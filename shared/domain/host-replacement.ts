/**
 * Host replacement: the configuration that a new host inherits from the host that it replaces, and how its data and its
 * replication stream are told apart from the old host's.
 */
import { type MemberName } from "./names.ts";
import type { AgentKeys } from "./messages.ts";

export interface InheritedConfig {
  keys: AgentKeys;
  /** Whether the timer for backups was enabled. */
  hasTimer: boolean;
}

const COPY_PREFIX = "copy-";

/**
 * Builds the id (incarnation) of a new agent's data directory that starts as a copy of the primary. The prefix tells
 * the coordinator so.
 */
export function buildCopyIncarnation(random: string): string {
  return `${COPY_PREFIX}${random}`;
}

export function isCopyIncarnation(incarnation: string): boolean {
  return incarnation.startsWith(COPY_PREFIX);
}

/**
 * Builds the name under which a member's server streams and acknowledges commits. A replacement host adds a tag to the
 * member's name, because the old host's server may still stream under the plain name. A plain name of up to
 * 32 characters is truncated to that length, because servers have stored such names. Spec: HOSTS-3
 */
export function buildStreamName(member: MemberName, tag: string | undefined): string {
  if (tag === undefined) return member;
  const suffix = `--${tag}`;
  return `${member.slice(0, (/^[a-z][a-z0-9-]{0,31}$/.test(member) ? 32 : 63) - suffix.length)}${suffix}`;
}

/** Whether `name` is this member's stream name, with any tag or without one. */
export function isMemberStream(name: string, member: MemberName): boolean {
  return name === buildStreamName(member, /--([0-9a-f]{6})$/.exec(name)?.[1]) || name === member;
}
