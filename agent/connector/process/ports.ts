/**
 * Hands listening sockets to a new connector process without closing them. They come from systemd or from the previous
 * connector. If `host` has changed, the ports are closed and opened again instead. Spec: PROC-4
 */
import { once } from "node:events";
import { existsSync } from "node:fs";
import { type AddressInfo, isIP, Socket, SocketAddress, type SocketConstructorOpts } from "node:net";
import { startProcess } from "../../os/programs.ts";
import type { ConnectorLog } from "../protocol/wire-protocol.ts";

const HANDOVER_TIMEOUT_MS = 10_000;

/**
 * Node passes descriptors only over an IPC channel that a process has had since its start, so a short-lived helper
 * process sends them. It sends bare handles, because a `net.Server` would accept clients.
 */
const SENDER_SCRIPT = `let left = process.argv.length - 1;
for (const fd of process.argv.slice(1).map(Number))
  process.send(fd, new net.Socket({ fd, readable: false })._handle, () => --left || process.disconnect());`;

/** Sends the listening sockets to the process at the other end of `channel`. Both processes then share them. */
export function sendPorts(channel: Socket, descriptors: number[], log: ConnectorLog): void {
  // The connector's account may have no access to `process.execPath`.
  const file = existsSync(process.execPath) ? process.execPath : "/proc/self/exe";
  const args = ["-e", SENDER_SCRIPT, ...descriptors.map((_, index) => String(4 + index))];
  startProcess(
    { file, args, env: { ...process.env, NODE_CHANNEL_FD: "3" } },
    { cwd: "/", stdio: ["ignore", "ignore", "ignore", channel, ...descriptors], timeout: HANDOVER_TIMEOUT_MS },
  ).on("error", ({ message }) => log.warn({ error: message }, "the new connector must open its ports anew"));
  channel.destroy();
}

/** Receives the listening sockets of the previous connector. Must be called before the first turn of the event loop. */
export async function receivePorts(): Promise<Socket[]> {
  const sockets: Socket[] = [];
  if (!process.connected) return sockets;
  process.on("message", (_, handle) => {
    if (handle) sockets.push(new Socket({ handle, readable: false } as unknown as SocketConstructorOpts));
  });
  await once(process, "disconnect", { signal: AbortSignal.timeout(HANDOVER_TIMEOUT_MS) }).catch(() =>
    process.disconnect?.(),
  );
  return sockets;
}

/**
 * Returns the inherited sockets by port. Sockets that do not match the configuration are closed, because they could
 * admit unwanted clients.
 */
export function choosePorts(
  { fromSystemd, received }: { fromSystemd: number[]; received: Socket[] },
  { host, ports }: { host: string; ports: (number | undefined)[] },
  log: ConnectorLog,
): Map<number, Socket> {
  const wanted = isIP(host) === 6 ? new SocketAddress({ address: host, family: "ipv6" }).address : host;
  const chosen = new Map<number, Socket>();
  for (const socket of [...fromSystemd.map((fd) => new Socket({ fd, readable: false })), ...received]) {
    const { address, port } = socket.address() as AddressInfo;
    // For a received socket, the sender has already compared the host, which may be a name rather than an address.
    const isReceived = received.includes(socket);
    if ((isReceived || address === wanted) && ports.includes(port) && !chosen.has(port)) {
      chosen.set(port, socket);
      continue;
    }
    socket.destroy();
    const text = "a socket from systemd is not in [connector], and is not served: run `rex agent setup --apply`";
    if (!isReceived) log.warn({ address, port }, text);
  }
  return chosen;
}
