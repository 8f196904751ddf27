import type { PROCESS_NAMES, PROCESS_PROBLEMS } from "./wire/limits.ts";
export type ProcessName = (typeof PROCESS_NAMES)[number];

export const PROCESS_NOUNS: Record<ProcessName, string> = {
  agent: "the agent",
  connector: "the connector",
  backup: "the backup process",
};

export type ProcessProblem = (typeof PROCESS_PROBLEMS)[number];

export type ProcessProblems = Partial<Record<ProcessName, ProcessProblem>>;
