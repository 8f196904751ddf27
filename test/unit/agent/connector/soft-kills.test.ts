/** What a plain connector changes in a MariaDB client's bytes. Spec: COMMIT-3 */
import { expect, test } from "vitest";
import { areHarmlessCommands } from "../../../../agent/connector/cancel-signs.ts";
import { buildPacket } from "../../../../agent/connector/protocol/mysql-packets.ts";
import { SoftKills } from "../../../../agent/connector/protocol/soft-kills.ts";

const command = (sql: string, sequence = 0) => buildPacket(sequence, Buffer.from(`\u0003${sql}`));
const KILL = command("KILL QUERY 5");
const SOFT = command("KILL SOFT  QUERY 5");

test.each([
  ["kill 5", "KILL SOFT  5"],
  ["/* é */ Kill Hard Query Id 5", "/* é */ KILL SOFT  Query Id 5"],
  ["/*!50000kill(5)*/; kill user a", "/*!50000KILL SOFT (5)*/; KILL SOFT  user a"],
  ["select 'a; kill 5', skill from t", null],
  [String.raw`insert into t values ('\', '; kill 5; \')`, null],
  ["create procedure p() begin do 1; kill 5; end", null],
])("%j is sent as %j", (sql, sent) => {
  const bytes = command(sql);
  expect(areHarmlessCommands(bytes, bytes.length)).toBe(false);
  expect(new SoftKills(0).toServer(bytes)).toEqual(command(sent ?? sql));
});

test("COM_PROCESS_KILL becomes a statement", () => {
  expect(new SoftKills(0).toServer(buildPacket(0, Buffer.of(0x0c, 7, 0, 0, 0)))).toEqual(command("KILL SOFT 7"));
});

test("a KILL is found wherever the stream is split, but not inside a value or a file", () => {
  const [value, file] = [command("x".repeat(5_000) + KILL.toString("latin1")), command("KILL 5", 2)];
  const stream = Buffer.concat([value, file, KILL]);
  for (let at = 0; at < stream.length; at += 1) {
    const filter = new SoftKills(0);
    const first = Buffer.from(filter.toServer(stream.subarray(0, at)));
    const isBetween = [0, value.length, value.length + file.length].includes(at);
    expect(filter.findCargo()).toBe(isBetween ? "commands" : null);
    const sent = Buffer.concat([first, filter.toServer(stream.subarray(at))]);
    expect(sent.equals(Buffer.concat([value, file, SOFT]))).toBe(true);
  }
});

test.each([1 << 11, 1 << 5])(
  "a session with the capability %d, for TLS or compression, is left alone",
  (capability) => {
    const filter = new SoftKills();
    const login = Buffer.alloc(32);
    login.writeUInt32LE(capability);
    const bytes = Buffer.concat([buildPacket(1, login), KILL]);
    expect([filter.toServer(bytes), filter.toServer(KILL), filter.findCargo()]).toEqual([bytes, KILL, "anything"]);
  },
);

test("the carrier thread forwards only whole commands", () => {
  const two = Buffer.concat([command("do 1"), command("do 2")]);
  const lengths = Array.from({ length: two.length }, (_, index) => index + 1);
  expect(lengths.filter((length) => areHarmlessCommands(two, length))).toEqual([9, 18]);
  expect(areHarmlessCommands(command("do 1", 3), 9)).toBe(false);
});
