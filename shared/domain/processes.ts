/** The processes of a host whose health the agent reports. The report is only displayed: no decision depends on it. */
export const PROCESS_NAMES = ["agent", "connector", "backup"] as const;
export type ProcessName = (typeof PROCESS_NAMES)[number];

export const PROCESS_NOUNS: Record<ProcessName, string> = {
  agent: "the agent",
  connector: "the connector",
  backup: "the backup process",
};

export const PROCESS_TROUBLES = ["silent", "not-listening", "restarted", "fault"] as const;
export type ProcessTrouble = (typeof PROCESS_TROUBLES)[number];

export type ProcessTroubles = Partial<Record<ProcessName, ProcessTrouble>>;
