/** The processes of a host whose health the agent reports. The report is only displayed: no decision depends on it. */
export const PROCESS_NAMES = ["agent", "connector", "backup"] as const;
export type ProcessName = (typeof PROCESS_NAMES)[number];

export const PROCESS_NOUNS: Record<ProcessName, string> = {
  agent: "the agent",
  connector: "the connector",
  backup: "the backup process",
};

export const PROCESS_PROBLEMS = ["silent", "not-listening", "restarted", "fault"] as const;
export type ProcessProblem = (typeof PROCESS_PROBLEMS)[number];

export type ProcessProblems = Partial<Record<ProcessName, ProcessProblem>>;
