/**
 * Chooses ports for the servers of a run, outside the range that the kernel uses for outgoing connections. In that
 * range a client that keeps dialling a dead server's port would sooner or later connect to itself, and a server that
 * starts again might find its port taken by a connection.
 */
import { randomInt } from "node:crypto";
import { readFileSync } from "node:fs";
import { createServer } from "node:net";

/** Browsers and `fetch` refuse the "bad ports" of the Fetch standard, of which 10080 is the highest. */
export const LOWEST = 10_081;
const TRIES = 200;

/** Free ports on 127.0.0.1. None is given out again while this process lives, by it or by another. */
export async function fixedPorts(count: number): Promise<number[]> {
  const ports = new Set<number>();
  for (let tries = 0; ports.size < count; tries += 1) {
    if (tries === TRIES)
      throw new Error(`no ${count} free ports between ${LOWEST} and ${firstOutgoingPort()} on 127.0.0.1`);
    const port = randomInt(LOWEST, firstOutgoingPort());
    if ((await reserve(port)) && (await isFree(port))) ports.add(port);
  }
  return [...ports];
}

function firstOutgoingPort(): number {
  const first = Number(readFileSync("/proc/sys/net/ipv4/ip_local_port_range", "ascii").trim().split(/\s+/)[0]);
  return first > LOWEST + TRIES ? first : 32_768;
}

/**
 * A port looks free until its server has started, and while that is down. So an abstract socket of its number is held
 * instead, which the kernel frees with this process.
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
