/**
 * What stands between the pair and its coordinator, as Cloudflare's edge does: a process in the network of the coordinator's host, to
 * which the kernel redirects all connections from other hosts. It delays requests, and prints their number as history.
 * A line of its input sets its mode.
 */
import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import type { IncomingMessage, ServerResponse } from "node:http";
import { Agent, createServer, request as send } from "node:https";
import { dirname, join } from "node:path";
import { createInterface } from "node:readline";
import { pipeline } from "node:stream";
import { setTimeout as pause } from "node:timers/promises";
import { monotonicMs, type Entry } from "./history.ts";

/** `limited` answers 429. `one-way` passes the agents' requests on, and drops the responses. */
export type RelayMode = "open" | "limited" | "one-way";

export interface RelayOptions {
  /** The coordinator's address. */
  host: string;
  /** Its key and certificate, which `rotate` replaces. */
  pemFile: string;
  roundTripMs: number;
  originMs: number;
  /** Requests with this header are the run's own, and are not counted. */
  ownHeader: string;
}

const { host, pemFile, roundTripMs, originMs, ownHeader } = JSON.parse(process.argv[2] ?? "") as RelayOptions;
const [COORDINATOR_PORT, OWN_PORT] = [8787, 8788];
/** Connections that were opened before the relay are reset, so that no request passes it by. */
const REDIRECT = `table ip relay {
  chain fresh { type nat hook prerouting priority -90; tcp dport ${COORDINATOR_PORT} tcp flags syn redirect to ${OWN_PORT}; }
  chain kept { type filter hook input priority 0; iif eth0 tcp dport ${COORDINATOR_PORT} reject with tcp reset; }
}`;

const note = (entry: Entry) => process.stdout.write(`${JSON.stringify(entry)}\n`);
/** The coordinator is on this host, and the hosts verify the relay's certificate, which is the same. */
const agent = new Agent({ keepAlive: true, timeout: 2_000, rejectUnauthorized: false });
/** A joining host takes the CA's certificate from the chain. */
const readPem = (): string =>
  [pemFile, join(dirname(pemFile), "ca.pem")].map((file) => readFileSync(file, "utf8")).join("\n");
let pem = readPem();
let mode: RelayMode = "open";
let count = 0;

async function forward(request: IncomingMessage, response: ServerResponse): Promise<void> {
  const { method, url: path, headers } = request;
  const refuse = (status: number, text: string): void => {
    request.resume();
    if (response.headersSent) response.destroy();
    else response.writeHead(status, { "content-type": "text/plain", server: "cloudflare" }).end(text);
  };
  if (!(ownHeader in headers)) count += 1;
  if (mode === "limited") return refuse(429, "error code: 1027");
  await pause(roundTripMs / 2);
  const onward = send({ host, port: COORDINATOR_PORT, method, path, headers, agent }, (answer) => {
    answer.on("error", () => mode === "one-way" || response.destroy());
    setTimeout(() => {
      // An agent may have given up meanwhile.
      if (response.destroyed || (mode === "one-way" && !(ownHeader in headers))) answer.destroy();
      else pipeline(answer, response.writeHead(answer.statusCode ?? 502, answer.headers), () => {});
    }, roundTripMs / 2);
  });
  request.on("error", () => onward.destroy()).pipe(onward.on("error", () => refuse(503, "Service Unavailable")));
}

const server = createServer({ key: pem, cert: pem, keepAliveTimeout: 400_000 }, (request, response) => {
  void forward(request, response);
});

function followRotation(): void {
  try {
    const latest = readPem();
    if (latest !== pem) server.setSecureContext({ key: latest, cert: latest });
    pem = latest;
  } catch {
    // The host has lost its power, and the run starts another relay after its boot.
  }
}

server.listen(OWN_PORT, () => {
  execFileSync("nft", [REDIRECT], { timeout: 30_000 });
  setInterval(() => {
    note({ kind: "requests", atMs: monotonicMs() - originMs, count });
    count = 0;
    followRotation();
  }, 1_000);
});

createInterface({ input: process.stdin })
  .on("line", (line) => (mode = JSON.parse(line) as RelayMode))
  .on("close", () => process.exit());
