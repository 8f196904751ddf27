/**
 * A reply's signature proves that a holder of the agent's token sent exactly this reply to exactly that poll.
 *
 * A reply carries authority: a lease, a promotion, the end of a reign. So a reply that a proxy has cached, invented, or
 * swapped with another host's must be refused, even if it is well formed. Otherwise db1 could obey the promotion that
 * was meant for db2, under db2's lease, and two servers would write.
 */

/** HMAC-SHA256 over the result of `buildSignedReplyText`, keyed with the agent's token, in base64url. */
export const REPLY_SIGNATURE_HEADER = "interrex-reply";

/** The text that is signed: both bodies exactly as they were sent. Spec: NET-1 */
export function buildSignedReplyText(poll: string, reply: string): string {
  return JSON.stringify(["interrex-reply-1", poll, reply]);
}

/**
 * The text that is signed for the `fenceOrder` of an error response. Its prefix differs from a reply's, so a reply's
 * signature cannot be reused as an order to fence. Spec: ID-3
 */
export function buildSignedFenceOrderText(poll: string): string {
  return JSON.stringify(["interrex-fence-1", poll]);
}
