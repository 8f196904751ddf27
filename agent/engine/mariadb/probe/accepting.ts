/** Whether the server's listening thread accepts connections. */
import { connect } from "node:net";
import { createConnection } from "mysql2";
import { AcceptWatch } from "../../host/accept-watch.ts";
import type { ConnectionTarget } from "../connection/connection.ts";

/**
 * The greeting is the answer. The login follows only because the server logs a warning for a client that leaves without it.
 * Spec: FENCE-8
 */
export function watchListener({ at, user, password, takesKey = false }: ConnectionTarget): AcceptWatch {
  return new AcceptWatch({
    // A login costs more than a probe. A signal stops all threads, which the probe notices by itself.
    everyMs: 30_000,
    dial: (onEnd) => {
      const stream = connect("socketPath" in at ? { path: at.socketPath } : at).unref();
      stream.on("error", onEnd).once("close", onEnd).once("data", onEnd);
      try {
        const login = { user, password: password(), allowPublicKeyRetrieval: takesKey };
        const connection = createConnection({ ...at, ...login, stream, connectTimeout: 0, disableEval: true });
        connection.on("error", () => stream.destroy());
        connection.connect((refusal) => (refusal ? stream.destroy() : connection.end()));
      } catch {
        // The probe reports a password that cannot be read.
        stream.destroy();
      }
      return () => stream.destroy();
    },
  });
}
