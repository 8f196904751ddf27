/**
 * Listening sockets that systemd passes to the agent, and keeps open while that restarts. Node marks inherited descriptors close-on-exec
 * as it starts, so no child gets them.
 */
import { type AddressInfo, isIP, Socket, SocketAddress } from "node:net";
import type { ConnectorLog } from "./protocol/wire-protocol.ts";

const FIRST_DESCRIPTOR = 3;

/** Those that listen on `host` at one of `ports`, by their port. Others are closed: they could let in more clients than are wanted. */
export function takePassedSockets(host: string, ports: (number | undefined)[], log: ConnectorLog): Map<number, Socket> {
  const { env, pid } = process;
  const count = env["LISTEN_PID"] === String(pid) ? Number(env["LISTEN_FDS"]) : 0;
  for (const name of ["LISTEN_PID", "LISTEN_FDS", "LISTEN_FDNAMES"]) delete env[name];
  const wanted = isIP(host) === 6 ? new SocketAddress({ address: host, family: "ipv6" }).address : host;
  const sockets = new Map<number, Socket>();
  for (let index = 0; index < count; index += 1) {
    const socket = new Socket({ fd: FIRST_DESCRIPTOR + index, readable: false });
    const { address, port } = socket.address() as AddressInfo;
    if (address === wanted && ports.includes(port)) sockets.set(port, socket);
    else {
      socket.destroy();
      log.warn(
        { address, port },
        "a socket from systemd is not in [connector], and is not served: run `rex agent setup --apply`",
      );
    }
  }
  return sockets;
}
