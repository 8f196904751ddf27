/**
 * A server's profile: its configuration as the running server reports it, without host-specific settings. Members are
 * compared by their profiles. Each poll carries the profile's digest, and includes the profile itself only if the
 * coordinator does not have it.
 */
import type { LoginRule } from "./login-rules.ts";
import type { MemberName } from "./names.ts";

/**
 * The limits of a profile, in entries and characters. `json` limits a whole profile as JSON. `logins` limits the number
 * of combinations that all login rules expand to.
 */
export const MAX_PROFILE = {
  name: 200,
  value: 1_500,
  logins: 2_000,
  json: 160_000,
  failure: 300,
  collations: 8,
} as const;

/** The timeout for reading a profile from the server. */
export const PROFILE_TIMEOUT_MS = 3_000;

/** The prefix of a hash that replaces a value which may contain a secret, or is too long. */
export const HASH_PREFIX = "hmac:";

export interface ServerProfile {
  version: string;
  /** Identifies the key with which the profile's hashes were computed. */
  key: string;
  /**
   * The settings, by their names in lower case. Other entries have a prefix: `extension:`, `plugin:`, `component:`,
   * `collation:`, `library:`, or `ident:` for a line of `pg_ident.conf`.
   */
  values: Record<string, string>;
  /** The names whose values an operator has set. The others have defaults, which may differ between server versions. */
  chosen: string[];
  /** The authentication plugins that accounts use. */
  needed: string[];
  /** The rules of pg_hba.conf, except the agent's own. */
  rules: LoginRule[];
}

export interface ProfileOrder {
  /** The agent reads the profile immediately when this id is new. */
  id: number;
  /** The digest of the profile that the coordinator has; empty if it has none. */
  digest: string;
}

export interface ProfileReport {
  /**
   * The id of the newest request (`ProfileOrder`) that the agent had when it last began to read the profile; 0 before
   * the first.
   */
  id: number;
  /** Empty if the profile has never been read successfully. */
  digest: string;
  /** Why the last read failed. */
  failure?: string | undefined;
  /** How many clients were connected, on MariaDB and MySQL. */
  sessions?: number | undefined;
  /**
   * The collations whose version may not match their indexes. They are sent with every poll, so that a restarted
   * coordinator routes no reader to an affected member.
   */
  collations?: IndexCollation[] | undefined;
  profile?: ServerProfile | undefined;
}

/**
 * A collation that PostgreSQL indexes use, and whose version on this host may differ from the version that built them.
 */
export interface IndexCollation {
  /** Both are quoted for SQL. `collation` is empty for the database's default. */
  database: string;
  collation: string;
  locale: string;
  /** The version that PostgreSQL has recorded; null if it has recorded none, as for a database before version 15. */
  built: string | null;
  actual: string;
}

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
