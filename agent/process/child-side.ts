/**
 * Setup that the agent's child processes share (the connector and the backup process): they log through the agent, and
 * send it heartbeats.
 */
import { Socket } from "node:net";
import { detectPauses } from "../os/awake-clock.ts";
import { surviveFaults } from "./faults.ts";
import { readVitals, type Vitals } from "./vitals.ts";

export const LOG_LEVELS = ["debug", "info", "warn", "error"] as const;
type Level = (typeof LOG_LEVELS)[number];

export type ChildLog = Record<Level, (fields: object | string, message?: string) => void>;

export type ChildMessage =
  | { kind: "heartbeat"; vitals: Vitals }
  | { kind: "log"; level: Level; fields: object; text: string };

const HEARTBEAT_EVERY_MS = 1_000;
const AGENT_DESCRIPTOR = 3;

/** The socket to the agent that started this process. */
export function inheritedSocket(): Socket {
  return new Socket({ fd: AGENT_DESCRIPTOR });
}

export function startChild(send: (message: ChildMessage) => void): ChildLog {
  const logAt =
    (level: Level): ChildLog[Level] =>
    (fields, text = "") =>
      send({ kind: "log", level, ...(typeof fields === "string" ? { fields: {}, text: fields } : { fields, text }) });
  const log = { debug: logAt("debug"), info: logAt("info"), warn: logAt("warn"), error: logAt("error") };
  // The agent that reads this pipe may have exited, which must not end this process.
  process.stderr.on("error", () => {});
  detectPauses();
  surviveFaults(log);
  setInterval(() => send({ kind: "heartbeat", vitals: readVitals() }), HEARTBEAT_EVERY_MS);
  return log;
}
