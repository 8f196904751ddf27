/** Whether another member's server answers at its address. */
import { connect } from "node:net";
import type { Endpoint } from "#shared/domain/messages.ts";
import type { Engine } from "./engine.ts";

const TIMEOUT_MS = 2_000;

/**
 * A login comes first, because MariaDB and MySQL block a host that keeps connecting without one. A server that is too busy for
 * it still accepts the connection. Never rejects.
 * Spec: REACH-1
 */
export async function isReached(engine: Engine, server: Endpoint): Promise<boolean> {
  const answer = await engine.askUpstream(server, TIMEOUT_MS);
  return (answer.ok && answer.value !== "no-answer") || acceptsConnection(server);
}

function acceptsConnection({ host, port }: Endpoint): Promise<boolean> {
  return new Promise((resolve) => {
    const socket = connect({ host, port, timeout: TIMEOUT_MS });
    const tell = (isAccepted: boolean): void => {
      socket.destroy();
      resolve(isAccepted);
    };
    socket.once("connect", () => tell(true));
    socket.once("timeout", () => tell(false));
    socket.on("error", () => tell(false));
  });
}
