/** A watched dataservice: another manager, or none, runs the servers, and Interrex changes nothing until `adopt`. Spec: TRIAL-1 */

/**
 * Whether another manager can move the primary from a host. `paused`: it runs, and says that it moves nothing. `none`: the host
 * was searched, and has none. `unknown`: that cannot be seen from the host, as with a manager that works from elsewhere.
 */
export const MANAGER_STATES = ["acting", "paused", "none", "unknown"] as const;

export interface OtherManager {
  state: (typeof MANAGER_STATES)[number];
  /** Such as `Patroni`; empty if none is known. */
  name: string;
  /** How to make it stop acting, such as "type `patronictl pause --wait`"; empty if that is not known. */
  remedy: string;
}

/** What the agent of a member says of its host while that is not managed. */
export interface HostWatch {
  /** What keeps the agent from managing its server, each with what to type. Empty: the host is ready. */
  lacks: string[];
  manager: OtherManager;
}

export interface WatchReport extends HostWatch {
  /** The address from which its server is set to replicate; null if there is none. */
  source: { host: string; port: number } | null;
}

export const MAX_WATCH = { lacks: 8, text: 500, name: 64 } as const;
