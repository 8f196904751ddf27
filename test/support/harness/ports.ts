/**
 * Chooses ports for the servers of a run, outside the kernel's ephemeral port range. Inside that range, a client that
 * keeps connecting to a dead server's port would eventually connect to itself, and a restarted server might find its
 * port taken by an outgoing connection.
 */
import { randomInt } from "node:crypto";
import { readFileSync } from "node:fs";
import { createServer } from "node:net";

/** Browsers and `fetch` refuse the "bad ports" of the Fetch standard, of which 10080 is the highest. */
export const LOWEST_PORT = 10_081;
const TRIES = 200;

/**
 * Returns free ports on 127.0.0.1. While this process runs, neither it nor another test process hands them out again.
 */
export async function fixedPorts(count: number): Promise<number[]> {
  const ports = new Set<number>();
  for (let tries = 0; ports.size < count; tries += 1) {
    if (tries === TRIES)
      throw new Error(`no ${count} free ports between ${LOWEST_PORT} and ${firstEphemeralPort()} on 127.0.0.1`);
    const port = randomInt(LOWEST_PORT, firstEphemeralPort());
    if ((await reserve(port)) && (await isFree(port))) ports.add(port);
  }
  return [...ports];
}

function firstEphemeralPort(): number {
  const first = Number(readFileSync("/proc/sys/net/ipv4/ip_local_port_range", "ascii").trim().split(/\s+/)[0]);
  return first > LOWEST_PORT + TRIES ? first : 32_768;
}

/**
 * A port looks free before its server has started, and while the server is down. So the port is reserved by holding an
 * abstract socket named after it, which the kernel releases when this process exits.
 */
function reserve(port: number): Promise<boolean> {
  return new Promise((resolve) => {
    const server = createServer().unref();
    server.once("error", () => resolve(false));
    server.listen(`\0interrex-port-${port}`, () => resolve(true));
  });
}

function isFree(port: number): Promise<boolean> {
  return new Promise((resolve) => {
    const server = createServer();
    server.once("error", () => resolve(false));
    server.listen(port, "127.0.0.1", () => server.close(() => resolve(true)));
  });
}
