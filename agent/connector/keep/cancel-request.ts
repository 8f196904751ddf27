/** Takes a request to cancel a statement to one server, encrypted as `server_tls` says: its key is a secret. Spec: TLS-1 */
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
  /** The server has closed the connection, or the request cannot be sent. */
  onEnd: () => void;
}

/** Takes over a connected attempt. Returns what abandons the request. */
export function sendCancel(attempt: Attempt, { request, target, moves, mayPass, onEnd }: CancelOptions): () => void {
  const { server: socket, answer } = attempt.handOver();
  socket.on("error", () => {});
  const server = new Channel({
    link: { raw: socket, stream: socket },
    first: answer,
    target,
    tls: moves.tls,
    maxBytes: 1_024,
    // A request that waited for a proof could hit a later statement.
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
        moves.failed({ step: "cancel", member: target.member, why: (error as Error).message });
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
