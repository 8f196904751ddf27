/** What the connector and the backup process have in common: they log through the agent, and show it that they are alive. */
import { Socket } from "node:net";
import { watchStandstills } from "../os/standstill.ts";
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

/** To the agent that has started this process. */
export function inheritedSocket(): Socket {
  return new Socket({ fd: AGENT_DESCRIPTOR });
}

export function startChild(send: (message: ChildMessage) => void): ChildLog {
  const at =
    (level: Level): ChildLog[Level] =>
    (fields, text = "") =>
      send({ kind: "log", level, ...(typeof fields === "string" ? { fields: {}, text: fields } : { fields, text }) });
  const log = { debug: at("debug"), info: at("info"), warn: at("warn"), error: at("error") };
  // The agent that has read it may be gone.
  process.stderr.on("error", () => {});
  watchStandstills();
  surviveFaults(log);
  setInterval(() => send({ kind: "heartbeat", vitals: readVitals() }), HEARTBEAT_EVERY_MS);
  return log;
}
