/**
 * How `rex agent status` and `rex agent continue` reach the running agent: one JSON request and one JSON response over a
 * Unix socket. Spec: ALONE-9
 */
import { createServer, type Socket } from "node:net";
import type { Logger } from "pino";
import * as z from "zod";
import { buildAgentStatus, type HostFacts } from "#shared/core/member/status.ts";
import type { AgentStatus } from "#shared/domain/agent-status.ts";
import { readClocks } from "../../os/clocks.ts";
import type { AgentShell } from "#shared/core/shell/shell.ts";
import type { ContinueResult } from "#shared/domain/continuing.ts";
import { readConfig } from "../../config/config.ts";
import { readJson } from "../../os/json.ts";
import { connectPrivateSocket, listenOnPrivateSocket } from "../../os/private-socket.ts";
import { zName } from "#shared/domain/wire/common.ts";

export const AGENT_SOCKET = "agent.sock";
/** Long enough to query the members and complete a promotion. */
const RESPONSE_TIMEOUT_MS = 40_000;

/** A list of names is `rex agent continue` without these members. */
const zRequest = z.union([z.literal("status"), z.array(zName)]);

/** Listens until the process ends. */
export function listenToOperator(
  stateDirectory: string,
  { shell, describeHost }: { shell: AgentShell; describeHost: () => HostFacts },
  log: Logger,
): void {
  const handle = async (socket: Socket): Promise<void> => {
    const request = readJson(await readAll(socket), zRequest);
    const respond = (response: AgentStatus | ContinueResult): void => void socket.end(JSON.stringify(response));
    if (request === "status") respond(buildAgentStatus(shell.state, readClocks(), describeHost()));
    else if (request) shell.continueWithout(request, respond);
    else socket.destroy();
  };
  const server = createServer({ allowHalfOpen: true }, (socket) => void handle(socket).catch(() => socket.destroy()));
  const warn = (error: unknown): void =>
    log.warn({ error: String(error) }, "`rex agent status` and `rex agent continue` cannot reach this agent");
  try {
    listenOnPrivateSocket(server.on("error", warn).unref(), stateDirectory, AGENT_SOCKET);
  } catch (error) {
    warn(error);
  }
}

/**
 * Sends `rex agent continue` to the running agent, and returns its response. Rejects if the configuration cannot be
 * read, or the agent does not respond.
 */
export async function continueMain(configPath: string, without: string[]): Promise<ContinueResult> {
  const { server, state_directory: stateDirectory } = readConfig(configPath);
  if (!server || server.watch_only) return { ok: false, code: "not-the-primary", members: [] };
  return ask(stateDirectory, without);
}

/** Returns what the running agent knows. Rejects like `continueMain`. */
export async function statusMain(configPath: string): Promise<AgentStatus> {
  return ask(readConfig(configPath).state_directory, "status");
}

async function ask<Response>(stateDirectory: string, request: z.infer<typeof zRequest>): Promise<Response> {
  const response = await readAll(connectPrivateSocket(stateDirectory, AGENT_SOCKET).end(JSON.stringify(request)));
  if (response === "") throw new Error("it has closed the connection");
  return JSON.parse(response) as Response;
}

function readAll(socket: Socket): Promise<string> {
  return new Promise((resolve, reject) => {
    let text = "";
    socket.setTimeout(RESPONSE_TIMEOUT_MS, () => socket.destroy(new Error("no answer in time")));
    socket.setEncoding("utf8").on("data", (chunk: string) => (text += chunk));
    socket.on("error", reject).on("end", () => resolve(text));
  });
}
