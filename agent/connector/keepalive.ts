/**
 * TCP keepalive for idle sessions. Node has the kernel give up after ten probes, one a second, so a network that is dead for 10 s would
 * cut them. Here keepalive is due only for a moment every 5 s, which sends one probe. The kernel counts the unanswered ones as usual.
 */
import type { Socket } from "node:net";

export const KEEP_ALIVE_MS = 30_000;
/**
 * Where a living server answers at once: before its first answer, and when the client has ended the session. If its
 * lease firewall was closed in that moment, the server's end of the connection may be gone without a word.
 */
export const KEEP_ALIVE_SOON_MS = 1_000;
const NOT_DUE_MS = 7_200_000;
const TURN_MS = 250;

/** They take turns, so that thousands of sockets hold nobody up. Keepalive is due for the last. */
const groups = Array.from({ length: 20 }, () => new Set<Socket>());
let added = 0;
let turns: NodeJS.Timeout | null = null;

/** Ends `socket` when its peer has been gone for about 80 s. */
export function keepAlive(socket: Socket): void {
  const group = groups[added++ % groups.length];
  group?.add(socket.setKeepAlive(true, KEEP_ALIVE_MS));
  socket.once("close", () => group?.delete(socket));
  turns ??= setTimeout(nextTurn, TURN_MS).unref();
}

export function keepAliveSoon(socket: Socket): void {
  for (const group of groups) group.delete(socket);
  socket.setKeepAlive(true, KEEP_ALIVE_SOON_MS);
}

function nextTurn(): void {
  for (const socket of groups.at(-1) ?? []) socket.setKeepAlive(true, NOT_DUE_MS);
  const due = groups.shift() ?? new Set<Socket>();
  groups.push(due);
  for (const socket of due) {
    if (socket.destroyed) due.delete(socket);
    else socket.setKeepAlive(true, KEEP_ALIVE_MS);
  }
  turns = groups.some(({ size }) => size > 0) ? setTimeout(nextTurn, TURN_MS).unref() : null;
}
