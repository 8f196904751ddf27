/**
 * Compatibility with agents of protocol version 3, which report check results by name only. This file maps those names
 * to codes, so that nothing else depends on them.
 */
import {
  AGENT_DOWN_CODES,
  type CheckResult,
  NO_DATA_CODES,
  OTHER_MEMBER_DOWN_CODES,
  NO_RESPONSE_CODES,
} from "../domain/host-check.ts";

/**
 * The checks whose result can duplicate a problem that is reported elsewhere. Each row has the pattern of the name
 * (which captures the member concerned), the code, the codes of the problems that it duplicates (`sameAs`), and further
 * such codes that apply only to a warning.
 */
const CHECK_NAMES: [RegExp, string, string[]?, string[]?][] = [
  [/^server(?: answers)?$/, "server-answers", NO_RESPONSE_CODES],
  [/^data directory$/, "data-directory", NO_DATA_CODES],
  [/^superuser$/, "superuser", ["question-refused"]],
  [/^fsync$/, "fsync-off"],
  [/^recovery target$/, "recovery-target-set"],
  [/^synchronous_standby_names$/, "own-standby-names"],
  [/^server certificate$/, "certificate-ends"],
  [/^room for WAL$/, "room-for-wal", ["disk-low", "disk-full"]],
  [/^max_replication_slots$/, "max-replication-slots", ["slot-refused"]],
  [/^log_bin$/, "log-bin", ["log-incomplete"]],
  [/^log_slave_updates$/, "log-slave-updates", ["log-incomplete"]],
  [/^configuration of the server$/, "server-configuration", [], ["restart-pending"]],
  [/^archiving$/, "archiving", [], ["archive-failing"]],
  [/^clock against (?:the coordinator|(.+))$/, "clock-differs"],
  [/^agent of (.+)$/, "agent-answers", [], AGENT_DOWN_CODES],
  [/^streaming from (.+)$/, "streaming-from", ["replication-refused"], OTHER_MEMBER_DOWN_CODES],
  [/^rewinding from (.+)$/, "rewinding-from", [], OTHER_MEMBER_DOWN_CODES],
  [/^(.+) may stream from here$/, "streaming-to", ["streaming-from"]],
];

type Coded = Pick<CheckResult, "code"> & { subject?: string; sameAs: string[] };

/** Adds the code to a check result. A name that is not in the table gets a code derived from it. */
export function withCode<Line extends { name: string; level?: string }>(line: Line): Line & Coded {
  const { name, level } = line;
  const [pattern, code, always = [], ifWarning = []] = CHECK_NAMES.find(([each]) => each.test(name)) ?? [];
  const subject = pattern?.exec(name)?.[1];
  return {
    ...line,
    code: code ?? name.toLowerCase().replaceAll(/[^a-z\d]+/g, "-"),
    ...(subject !== undefined && { subject }),
    sameAs: level === "warning" ? [...always, ...ifWarning] : always,
  };
}
