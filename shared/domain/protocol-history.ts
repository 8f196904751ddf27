/**
 * What the newest version of the poll protocol has added. The coordinator neither sends a `KNOWS_*` feature to an agent
 * of the previous release, nor expects it from one.
 */

// Version 8, since release 0.8.0
//
// - Routes say that no commit waits for a replica (`isAsync`). Agents answer each other's questions about a session.
// - Polls name the unlogged tables that have rows (`UnloggedTables`), and report a cancelled wait (`cancelledUntil`).
// - Replies say whether a MariaDB dataservice still has older agents (`hasOldAgents`).
// - Polls report the server's TLS key (`serverKey`), and replies list the members' keys (`serverKeys`).
// - The order for a job of a major upgrade, and its result, have fields of their own (`upgrade`).
// - Agents ignore advice that they do not know, so later versions need a constant here only for what is strict.

/** Connectors ask the primary's agent before they send a cancel, unless their route has `isAsync`. */
export const KNOWS_CANCEL_GUARD = 8;
/** A MariaDB replica's agent repeats a lost acknowledgement, so that commits can wait before they are visible. */
export const KNOWS_LOST_ACKS = 8;
/** Agents verify the members' servers by their keys. */
export const KNOWS_SERVER_KEYS = 8;
