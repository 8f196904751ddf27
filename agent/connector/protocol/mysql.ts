/**
 * The protocol of MariaDB and MySQL, in which the server speaks first. No client bytes can reach a server before its
 * greeting, so nothing can be executed twice.
 */
import { ERROR_PACKET, errorPacket, HEADER_BYTES, isMariadbGreeting } from "./mysql-packets.ts";
import { MysqlReadOnly } from "./mysql-read-only.ts";
import { SoftKills } from "./soft-kills.ts";
import type { FirstResponse, WireProtocol } from "./wire-protocol.ts";
import { closeWith, type ClientError } from "../refusal.ts";

/** ER_SERVER_SHUTDOWN: tells drivers that trying again can help. */
const SERVER_SHUTDOWN = 1_053;
/** "Communication link failure" */
const SQL_STATE = "08S01";

export const MYSQL_PROTOCOL: WireProtocol = {
  resendable: () => 0,
  // There is no separate cancel request: `KILL QUERY` is an ordinary statement.
  isCancel: () => false,
  readFirstResponse,
  refuse: (client, _early, refusal) => closeWith(client, encodeRefusal(refusal)),
  readOnly: (ends) => new MysqlReadOnly(ends),
  guard: (first) => (isMariadbGreeting(first.subarray(HEADER_BYTES)) ? new SoftKills() : null),
};

/** "Too many connections" (error 1040) counts as a response, because the client must see it. */
function readFirstResponse(bytes: Buffer): FirstResponse {
  if (bytes.length <= HEADER_BYTES) return { kind: "incomplete" };
  if (bytes[HEADER_BYTES] !== ERROR_PACKET) return { kind: "answer" };
  if (bytes.length < HEADER_BYTES + 3) return { kind: "incomplete" };
  const code = bytes.readUInt16LE(HEADER_BYTES + 1);
  return code === SERVER_SHUTDOWN ? { kind: "not-now", sqlState: SQL_STATE } : { kind: "answer" };
}

/** Builds an ERR packet to send instead of the server's greeting. */
export function encodeRefusal({ message, hint }: ClientError): Buffer {
  return errorPacket(0, { code: SERVER_SHUTDOWN, sqlState: SQL_STATE, text: `${message}. ${hint}` });
}
