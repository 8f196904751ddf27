/**
 * TCP keepalive for idle sessions. Node makes the kernel give up after ten probes, one second apart, so a network
 * outage of 10 s would cut the sessions. To space the probes out, this file keeps the keepalive delay very long, and
 * shortens it for a moment every 5 s. The kernel then sends one probe, and counts unanswered probes as usual.
 */
import type { Socket } from "node:net";

export const KEEP_ALIVE_MS = 30_000;
/**
 * Used when a healthy server would respond at once: before its first response, and after the client has ended the
 * session. If the server's lease firewall was closed at that moment, its side of the connection may have vanished
 * without a FIN or RST.
 */
export const KEEP_ALIVE_SOON_MS = 1_000;
const NOT_DUE_MS = 7_200_000;
const ROTATION_INTERVAL_MS = 250;

/**
 * The sockets are split into groups that take turns, so that updating thousands of sockets never blocks the event loop.
 * Only the last group has the short keepalive delay.
 */
const groups = Array.from({ length: 20 }, () => new Set<Socket>());
let added = 0;
let rotationTimer: NodeJS.Timeout | null = null;

/** Closes `socket` when its peer has been unreachable for about 80 s. */
export function keepAlive(socket: Socket): void {
  const group = groups[added++ % groups.length];
  group?.add(socket.setKeepAlive(true, KEEP_ALIVE_MS));
  socket.once("close", () => group?.delete(socket));
  rotationTimer ??= setTimeout(rotateGroups, ROTATION_INTERVAL_MS).unref();
}

export function keepAliveSoon(socket: Socket): void {
  for (const group of groups) group.delete(socket);
  socket.setKeepAlive(true, KEEP_ALIVE_SOON_MS);
}

function rotateGroups(): void {
  for (const socket of groups.at(-1) ?? []) socket.setKeepAlive(true, NOT_DUE_MS);
  const due = groups.shift() ?? new Set<Socket>();
  groups.push(due);
  for (const socket of due) {
    if (socket.destroyed) due.delete(socket);
    else socket.setKeepAlive(true, KEEP_ALIVE_MS);
  }
  rotationTimer = groups.some(({ size }) => size > 0) ? setTimeout(rotateGroups, ROTATION_INTERVAL_MS).unref() : null;
}
