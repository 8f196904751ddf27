/** Whether the postmaster accepts connections. */
import { connect } from "node:net";
import { AcceptWatch } from "../../host/accept-watch.ts";
import { processState } from "../../host/processes.ts";
import { readLockFile } from "../host/postmaster.ts";

/** A server answers this with one byte, before any login. It logs no error if the client then leaves. */
const SSL_REQUEST = Buffer.from([0, 0, 0, 8, 0x04, 0xd2, 0x16, 0x2f]);

/** Spec: FENCE-8 */
export function watchPostmaster(dataDirectory: string, socketPath: string): AcceptWatch {
  return new AcceptWatch({
    everyMs: 10_000,
    dial: (onEnd) => {
      const socket = connect(socketPath).unref();
      socket.on("error", onEnd).once("close", onEnd);
      socket.once("data", () => socket.destroy());
      socket.write(SSL_REQUEST);
      return () => socket.destroy();
    },
    isStopped: () => {
      try {
        const lock = readLockFile(dataDirectory);
        return lock !== null && processState(lock.pid) === "T";
      } catch {
        return false;
      }
    },
  });
}
