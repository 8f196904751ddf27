/**
 * A server's profile: its configuration as the running server reports it, without host-specific settings. Members are
 * compared by their profiles. Each poll carries the profile's digest, and includes the profile itself only if the
 * coordinator does not have it.
 */
import type { MemberName } from "./names.ts";
import type { ServerProfile, IndexCollation } from "./messages.ts";

/** The timeout for reading a profile from the server. */
export const PROFILE_TIMEOUT_MS = 3_000;

/** The prefix of a hash that replaces a value which may contain a secret, or is too long. */
export const HASH_PREFIX = "hmac:";

/**
 * What the coordinator knows about the members' profiles. It is not stored: a new instance requests the profiles again.
 */
export interface Profiles {
  /** The id of the newest request for profiles, and when it was made, on the coordinator's `at` clock. */
  asked: number;
  askedAt: number;
  /**
   * `requested` is the id of the request that an operator waits for, and `forSwitch` that of the request that the
   * running switch waits for.
   */
  requested: number;
  forSwitch: number;
  /** The operation number of the last switch whose target was compared. */
  comparedOp: number;
  members: Readonly<Record<MemberName, KnownProfile>>;
}

export interface KnownProfile {
  /** The id of the newest request to which the member has responded, with a profile or with `failure`. */
  answered: number;
  failure: string | null;
  /**
   * The id of the request that was made because this profile was new, or because `basis` changed. `basis` summarizes
   * the facts of the member's poll that the profile depends on.
   */
  changed: number;
  basis: string;
  digest: string;
  profile: ServerProfile | null;
  collations: readonly IndexCollation[];
}

export function initialProfiles(wallMs: number): Profiles {
  // Request ids start at the wall time, so that an agent cannot mistake a new instance's request for one that it has
  // already handled.
  const asked = Math.floor(wallMs) + 1;
  return { asked, askedAt: 0, requested: 0, forSwitch: asked, comparedOp: 0, members: {} };
}
