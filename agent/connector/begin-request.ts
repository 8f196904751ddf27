/**
 * Recognizes a client's request to begin a transaction, without following the protocol. A switch only delays such
 * requests, so a wrong answer does no harm. Spec: SWITCH-12
 */

/** This is enough for the comments that frameworks put before a statement. */
export const HEAD_BYTES = 512;
/** What precedes the SQL text in PostgreSQL's Query and Parse, and in MySQL's COM_QUERY with or without attributes. */
// oxlint-disable-next-line no-control-regex -- These are the protocols' bytes.
const HEADER = /^(?:[^]{3}\0\x03(?:\0\x01)?|Q[^]{4}|P[^]{4}[^\0]*\0)/;
const COMMENT = /\/\*[^]*?\*\/|--.*/g;
const BEGIN = /^\s*(?:begin(?!\s+not\s+atomic)|start\s+transaction|xa\s+(?:start|begin))\b/i;

export function readRequestHead(request: Buffer): string {
  return request.toString("latin1", 0, HEAD_BYTES);
}

export function isBeginRequest(request: Buffer): boolean {
  const [, text] = readRequestHead(request).split(HEADER);
  return text !== undefined && BEGIN.test(text.replace(COMMENT, " "));
}
