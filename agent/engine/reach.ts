/** Checks whether another member's server is reachable at its address. */
import { connect, isIP } from "node:net";
import type { Endpoint } from "#shared/domain/messages.ts";
import { shellWord } from "../os/shell-words.ts";
import type { Engine } from "./engine.ts";

/** `unresolved`: the DNS lookup failed or timed out. */
type Attempt = "reached" | "unreached" | "unresolved";

const TIMEOUT_MS = 2_000;

/**
 * Tries a login first, because MariaDB and MySQL block a host that keeps connecting without logging in. Then tries a
 * plain connection, which even a server too busy for a login accepts. Never rejects. Spec: REACH-1
 */
export async function tryServer(engine: Engine, server: Endpoint): Promise<Attempt> {
  const answer = await engine.askUpstream(server, TIMEOUT_MS);
  return answer.ok && answer.value !== "no-answer" ? "reached" : tryConnection(server);
}

export function tryConnection({ host, port }: Endpoint): Promise<Attempt> {
  return new Promise((resolve) => {
    const socket = connect({ host, port, timeout: TIMEOUT_MS });
    let failure: Attempt = isIP(host) === 0 ? "unresolved" : "unreached";
    const end = (attempt: Attempt): void => {
      socket.destroy();
      resolve(attempt);
    };
    socket.once("lookup", (error) => (failure = error ? "unresolved" : "unreached"));
    socket.once("connect", () => end("reached"));
    socket.once("timeout", () => end(failure));
    socket.on("error", () => end(failure));
  });
}

/** Prefixes the remedy for an unreachable host with a DNS check, because a lookup that hangs looks like a firewall. */
export function withNameService(host: string, remedy: string): string {
  return isIP(host) === 0
    ? `see that \`getent hosts ${shellWord(host)}\` answers at once here; if so, ${remedy}`
    : remedy;
}
