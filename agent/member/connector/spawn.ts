/** Starts a connector process, and passes it the listening sockets that already exist. */
import { createHash } from "node:crypto";
import { readFileSync } from "node:fs";
import { fileURLToPath } from "node:url";
import type { Logger } from "pino";
import type { ConnectorGreeting } from "../../connector/process/messages.ts";
import { withOomScore } from "../../os/priority.ts";
import { dialConnector } from "../../process/connector-sockets.ts";
import { type ChildHandle, spawnChild } from "../child.ts";

const IS_SOURCE = import.meta.url.endsWith(".ts");
const PROGRAM = fileURLToPath(new URL(IS_SOURCE ? "../../connector/main.ts" : "connector.cjs", import.meta.url));
/** Only these variables are passed on, because the rest of the agent's environment may hold passwords. */
const INHERITED_VARIABLES = /^(?:PATH|TZ|LANG|LD_LIBRARY_PATH|(?:NODE|SSL_CERT|OPENSSL)_\w+)$/;
const PREDECESSOR_DESCRIPTOR = 4;
const FIRST_SYSTEMD_DESCRIPTOR = 3;

/** Returns a hash that changes with the program, the Node version and `configuration`. */
export function computeBuildId(configuration: object): string {
  const hash = createHash("sha256").update(readFileSync(PROGRAM));
  return hash.update(JSON.stringify([PROGRAM, process.version, configuration])).digest("hex");
}

/**
 * Starts a connector process. `predecessor` is the pid of the running connector, which hands its listening ports to the
 * new one. The returned `systemdSockets` are descriptor numbers in the new process.
 */
export async function spawnConnector(
  { stateDirectory, host, predecessor }: { stateDirectory: string; host: string; predecessor: number | undefined },
  log: Logger,
): Promise<ChildHandle & { systemdSockets: number[] }> {
  const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => INHERITED_VARIABLES.test(name)));
  const count = process.env["LISTEN_PID"] === String(process.pid) ? Number(process.env["LISTEN_FDS"]) : 0;
  const descriptorsFrom = (first: number) => Array.from({ length: count }, (_, index) => first + index);
  const channel = predecessor === undefined ? null : await dialConnector(stateDirectory, predecessor);
  // Do not await anything from here on. The agent would otherwise read the predecessor's response from `channel`, and
  // that response is meant for the new connector.
  try {
    channel?.write(`${JSON.stringify({ kind: "pass-ports", host } satisfies ConnectorGreeting)}\n`);
    if (channel) env["NODE_CHANNEL_FD"] = String(PREDECESSOR_DESCRIPTOR);
    const inherited = [channel ?? ("ignore" as const), ...descriptorsFrom(FIRST_SYSTEMD_DESCRIPTOR)];
    // The connector's memory grows with its clients. If it inherited the agent's OOM score, the kernel would kill a
    // database process instead of it.
    const connected = withOomScore(false, () =>
      spawnChild({ program: PROGRAM, env, cwd: stateDirectory, inherited }, log),
    );
    return { ...connected, systemdSockets: descriptorsFrom(PREDECESSOR_DESCRIPTOR + 1) };
  } finally {
    channel?.destroy();
  }
}
