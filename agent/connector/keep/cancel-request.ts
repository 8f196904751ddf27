/**
 * Forwards a PostgreSQL CancelRequest to one server. The request contains the session's secret key, so it is encrypted
 * according to `server_tls`. Spec: TLS-1
 */
import type { Upstream } from "#shared/domain/messages.ts";
import type { Attempt } from "../attempt.ts";
import { resetLink } from "../session.ts";
import { Channel, ChannelClosed } from "./channel.ts";
import type { Moves } from "./moves.ts";

interface CancelOptions {
  request: Buffer;
  target: Upstream;
  moves: Moves;
  mayPass: () => boolean;
  /** Called when the server has closed the connection, or when the request cannot be sent. */
  onEnd: () => void;
}

/**
 * Takes over the socket of a connected attempt and sends the request on it. Returns a function that abandons the
 * request.
 */
export function sendCancel(attempt: Attempt, { request, target, moves, mayPass, onEnd }: CancelOptions): () => void {
  const { server: socket, response } = attempt.handOver();
  socket.on("error", () => {});
  const server = new Channel({
    link: { raw: socket, stream: socket },
    first: response,
    target,
    tls: moves.tls,
    maxBytes: 1_024,
    // If the route has expired, give up instead of waiting for its renewal: a delayed CancelRequest could cancel a
    // later statement.
    mayPass: () => {
      if (!mayPass()) server.interrupt("no proof");
      return mayPass();
    },
  });
  const send = async (): Promise<void> => {
    try {
      await moves.protocol.encrypt?.(server);
      await server.write(request);
      await server.peek(1);
    } catch (error) {
      if (!(error instanceof ChannelClosed))
        moves.logFailure({ step: "cancel", member: target.member, why: (error as Error).message });
    }
    server.link.stream.destroy();
    onEnd();
  };
  void send();
  return () => {
    server.release();
    if (!server.link.stream.destroyed) resetLink(server.link);
  };
}
