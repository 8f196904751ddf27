/** Checks whether a member's server is reachable at its address, and accepts a new login. */
import { connect, isIP } from "node:net";
import type { Endpoint, Upstream, ReachFinding } from "#shared/domain/messages.ts";
import { shellQuote } from "#shared/domain/shell-words.ts";
import type { Engine } from "./engine.ts";

/** `unresolved`: the DNS lookup failed or timed out. */
type Reachability = "reached" | "unreached" | "unresolved";

const TIMEOUT_MS = 2_000;

/**
 * Tries a login first, because MariaDB and MySQL block a host that keeps connecting without logging in. Then tries a
 * plain connection, which even a server too busy for a login accepts. Null stands for the agent's own server. Never
 * rejects. Spec: REACH-1, REACH-4
 */
export async function tryServer(engine: Engine, server: Upstream | null): Promise<ReachFinding> {
  const found = await engine.tryLogin(server, TIMEOUT_MS);
  if (found.isReached || server === null) return found;
  const reachability = await tryConnection(server);
  return { isReached: reachability === "reached", ...(reachability === "unresolved" && { isUnresolved: true }) };
}

export function tryConnection({ host, port }: Endpoint): Promise<Reachability> {
  return new Promise((resolve) => {
    const socket = connect({ host, port, timeout: TIMEOUT_MS });
    let failure: Reachability = isIP(host) === 0 ? "unresolved" : "unreached";
    const end = (reachability: Reachability): void => {
      socket.destroy();
      resolve(reachability);
    };
    socket.once("lookup", (error) => (failure = error ? "unresolved" : "unreached"));
    socket.once("connect", () => end("reached"));
    socket.once("timeout", () => end(failure));
    socket.on("error", () => end(failure));
  });
}

/** Prefixes the remedy for an unreachable host with a DNS check, because a lookup that hangs looks like a firewall. */
export function withDnsHint(host: string, remedy: string): string {
  return isIP(host) === 0
    ? `see that \`getent hosts ${shellQuote(host)}\` answers at once here; if so, ${remedy}`
    : remedy;
}
