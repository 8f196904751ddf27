import { describe, expect, test } from "vitest";
import { readFirstResponse } from "../../../../agent/connector/protocol/wire-protocol.ts";
import { readFirstPacket, resendableBytes } from "../../../../agent/connector/first-packet.ts";
import { computeRefusalStep, encodeRefusal } from "../../../../agent/connector/refusal.ts";
import { CANCEL_REQUEST, errorResponse, GSS_REQUEST, request, SSL_REQUEST, startup } from "./peers.ts";
import { fc } from "../../../tools/fuzz/property.ts";

const cancel = request(CANCEL_REQUEST, Buffer.alloc(8, 7));

describe("the first packet of a client", () => {
  test.each([
    ["startup", startup(), { kind: "startup", length: startup().length }],
    ["startup 3.2", request((3 << 16) | 2, Buffer.from("\0")), { kind: "startup", length: 9 }],
    [
      "startup followed by more bytes",
      Buffer.concat([startup(), Buffer.from("Q")]),
      { kind: "startup", length: startup().length },
    ],
    ["half a startup", startup().subarray(0, 10), { kind: "startup", length: startup().length }],
    ["SSLRequest", request(SSL_REQUEST), { kind: "ssl-request", length: 8 }],
    ["GSSENCRequest", request(GSS_REQUEST), { kind: "gss-request", length: 8 }],
    ["CancelRequest", cancel, { kind: "cancel" }],
    ["direct TLS", Buffer.from([0x16, 3, 1, 2, 0, 1]), { kind: "tls-hello" }],
    ["HTTP", Buffer.from("GET / HTTP/1.1\r\n"), { kind: "other" }],
    ["protocol 2", request(2 << 16), { kind: "other" }],
    ["a length shorter than a header", Buffer.from([0, 0, 0, 7, 0, 3, 0, 0]), { kind: "other" }],
    ["nothing", Buffer.alloc(0), { kind: "incomplete" }],
    ["a length only", Buffer.from([0, 0, 0, 8, 4]), { kind: "incomplete" }],
  ])("is recognised by the connector as the right kind of PostgreSQL packet: %s", (_name, bytes, expected) => {
    expect(readFirstPacket(bytes)).toEqual(expected);
  });

  // Spec: DOOR-4
  test("may be resent to another server only up to the end of the startup packet, and never if it is a cancel request", () => {
    const statement = Buffer.concat([startup(), Buffer.from("Q statement")]);
    expect(resendableBytes(readFirstPacket(statement), statement.length)).toBe(startup().length);
    expect(resendableBytes(readFirstPacket(startup().subarray(0, 9)), 9)).toBe(9);
    expect(resendableBytes(readFirstPacket(cancel), cancel.length)).toBe("never");
    expect(resendableBytes(readFirstPacket(Buffer.from("HELO there")), 10)).toBe("never");
    expect(resendableBytes(readFirstPacket(Buffer.from([0, 0])), 2)).toBe(2);
  });
});

describe("a PostgreSQL server's first response to the connector", () => {
  test.each(["57P01", "57P02", "57P03"])("with SQLSTATE %s makes the connector retry the connection", (sqlState) => {
    expect(readFirstResponse(errorResponse(sqlState))).toEqual({ kind: "not-now", sqlState });
  });

  test.each([
    ["a wrong-password error", errorResponse("28P01")],
    ["a too-many-clients error", errorResponse("53300")],
    ["an error that only quotes a retryable SQLSTATE", errorResponse("XX000", "C57P03")],
    ["an authentication request", Buffer.from([0x52, 0, 0, 0, 8, 0, 0, 0, 0])],
    ["TLS accepted", Buffer.from("S")],
    ["TLS declined", Buffer.from("N")],
    ["an error of protocol 2", Buffer.from("Ecould not fork\n\0")],
    ["an error without fields", Buffer.from([0x45, 0, 0, 0, 4])],
    ["an error with a length below its own length word", Buffer.from([0x45, 0, 0, 0, 3])],
    ["an error with an unfinished field", Buffer.from([0x45, 0, 0, 0, 7, 0x43, 0x35, 0x37])],
  ])("is forwarded to the client if it is %s", (_name, bytes) => {
    expect(readFirstResponse(bytes)).toEqual({ kind: "answer" });
  });

  test("counts as incomplete if it is an error message that is cut off at any byte", () => {
    const whole = errorResponse("57P03");
    for (let at = 0; at < whole.length; at += 1)
      expect(readFirstResponse(whole.subarray(0, at)).kind).toBe("incomplete");
  });

  test("is parsed without an exception, whatever its bytes", async () => {
    await fc.assert(
      fc.property(fc.uint8Array({ maxLength: 40 }), (tail) => {
        const { kind } = readFirstResponse(Buffer.from([0x45, 0, 0, 0, ...tail]));
        expect(["incomplete", "answer", "not-now"]).toContain(kind);
      }),
    );
  });
});

describe("the error with which the connector refuses a PostgreSQL client", () => {
  const refusal = { message: "né", hint: "h" };

  test("is encoded exactly as an ErrorResponse of protocol 3", () => {
    const fields = ["53464154414c00", "56464154414c00", "43353750303300", "4d6ec3a900", "486800"].join("");
    expect(encodeRefusal(refusal).toString("hex")).toBe(`4500000022${fields}00`);
  });

  test("is sent only after the client's encryption requests have been declined, however the client's packets are split", () => {
    const wanted = Buffer.concat([Buffer.from("NN"), encodeRefusal(refusal)]);
    const bytes = Buffer.concat([request(GSS_REQUEST), request(SSL_REQUEST), startup()]);
    for (let cut = 0; cut <= bytes.length; cut += 1) {
      const first = computeRefusalStep(bytes.subarray(0, cut), refusal);
      expect(first.next).toBe(cut === bytes.length ? "close" : "listen");
      const rest =
        first.next === "close" ? Buffer.alloc(0) : computeRefusalStep(bytes.subarray(first.consumed), refusal).response;
      expect(Buffer.concat([first.response, rest])).toEqual(wanted);
    }
  });

  test("is not sent to a cancel request, direct TLS or another protocol", () => {
    for (const bytes of [cancel, Buffer.from([0x16, 3, 1, 0]), Buffer.from("GET /")]) {
      expect(computeRefusalStep(bytes, refusal)).toMatchObject({ next: "hang-up", response: Buffer.alloc(0) });
    }
  });
});
