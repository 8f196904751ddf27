/** Spec: SWITCH-12 */
import { expect, test } from "vitest";
import { isBeginRequest } from "../../../../agent/connector/begin-request.ts";
import { message } from "../../../../agent/connector/keep/postgres/messages.ts";
import { buildPacket } from "../../../../agent/connector/protocol/mysql-packets.ts";

const requests = (sql: string) => [
  message("Q", Buffer.from(`${sql}\0`)),
  message("P", Buffer.from(`S_1\0${sql}\0\0\0`)),
  buildPacket(0, Buffer.from(`\u0003${sql}`)),
  buildPacket(0, Buffer.from(`\u0003\0\u0001${sql}`)),
];

test.each([
  ["BEGIN", true],
  ["  start\r\ntransaction read only", true],
  ["/* Wiki::save */ -- note\nBegin;", true],
  ["XA START 'x'", true],
  ["BEGIN NOT ATOMIC SELECT 1; END", false],
  ["select 'begin'", false],
  ["beginning", false],
])("the connector detects whether SQL begins a transaction: for %j the answer is %s", (sql, expected) => {
  expect(requests(sql).map((request) => isBeginRequest(request))).toEqual(Array.from({ length: 4 }, () => expected));
});
