/**
 * Makes a reader's session on a PostgreSQL primary start read-only, so that a write sent to the readers' port fails as
 * it does on a replica.
 *
 * The last setting in a startup packet overrides earlier ones, `options` and the server's configuration. It is only a
 * default, which the session may change. Under end-to-end TLS or GSS encryption the connector cannot see the startup
 * packet, so the session can write.
 */
import { MAX_STARTUP_BYTES, readFirstPacket } from "./first-packet.ts";

const SETTING = Buffer.from("default_transaction_read_only\0on\0", "latin1");

/**
 * Returns a filter that takes one client's bytes in order, and returns the bytes to send to the server. It buffers an
 * incomplete packet until the rest arrives. Spec: READ-3
 */
export function readOnlyStartup(): (bytes: Buffer) => Buffer {
  let buffered: Buffer = Buffer.alloc(0);
  let isDone = false;
  return (bytes) => {
    if (isDone) return bytes;
    buffered = Buffer.concat([buffered, bytes]);
    const passed: Buffer[] = [];
    while (!isDone) {
      const packet = readFirstPacket(buffered);
      if (packet.kind === "incomplete") break;
      if (packet.kind === "cancel" || packet.kind === "tls-hello" || packet.kind === "other") {
        isDone = true;
        break;
      }
      if (buffered.length < packet.length) break;
      const complete = buffered.subarray(0, packet.length);
      buffered = buffered.subarray(packet.length);
      // A request for encryption is followed by its handshake or, if the server has declined, by another packet.
      isDone = packet.kind === "startup";
      passed.push(isDone ? withSetting(complete) : complete);
    }
    if (isDone) passed.push(buffered);
    return Buffer.concat(passed);
  };
}

/**
 * Appends the setting. The packet is left unchanged if it lacks the final NUL, or would become too long for the server.
 */
function withSetting(startup: Buffer): Buffer {
  const length = startup.length + SETTING.length;
  if (startup.at(-1) !== 0 || length > MAX_STARTUP_BYTES) return startup;
  const packet = Buffer.concat([startup.subarray(0, -1), SETTING, startup.subarray(-1)]);
  packet.writeUInt32BE(length, 0);
  return packet;
}
