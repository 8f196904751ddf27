/** Agents of protocol version 3 report the lines of their checks by name alone. Nothing else knows a check by its name. */
import { AGENT_DOWN, type CheckResult, NO_DATA, OTHER_DOWN, UNANSWERED } from "../domain/host-check.ts";

/** The lines that can repeat a problem: the name, with the member that it is about, the code, `sameAs`, and that of a warning. */
const LINES: [RegExp, string, string[]?, string[]?][] = [
  [/^server(?: answers)?$/, "server-answers", UNANSWERED],
  [/^data directory$/, "data-directory", NO_DATA],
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
  [/^agent of (.+)$/, "agent-answers", [], AGENT_DOWN],
  [/^streaming from (.+)$/, "streaming-from", [], OTHER_DOWN],
  [/^rewinding from (.+)$/, "rewinding-from", [], OTHER_DOWN],
  [/^(.+) may stream from here$/, "streaming-to", ["streaming-from"]],
];

type Coded = Pick<CheckResult, "code"> & { subject?: string; sameAs: string[] };

/** Any other line gets a code that is made of its name. */
export function withCode<Line extends { name: string; level?: string }>(line: Line): Line & Coded {
  const { name, level } = line;
  const [pattern, code, always = [], ofWarning = []] = LINES.find(([each]) => each.test(name)) ?? [];
  const subject = pattern?.exec(name)?.[1];
  return {
    ...line,
    code: code ?? name.toLowerCase().replaceAll(/[^a-z\d]+/g, "-"),
    ...(subject !== undefined && { subject }),
    sameAs: level === "warning" ? [...always, ...ofWarning] : always,
  };
}
