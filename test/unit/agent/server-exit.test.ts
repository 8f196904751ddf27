/** What is taken from a server's log. Spec: INCIDENT-3 */
import { expect, test } from "vitest";
import { parseExitCause, isOomKilled } from "../../../agent/member/server-exit.ts";

test.each([
  [
    "LOG:  server process (PID 71) was terminated by signal 11: Segmentation fault\nDETAIL:  Failed process was running: SELECT 'secret'",
    "SIGSEGV",
    [],
  ],
  ['PANIC:  could not write to file "pg_wal/xlogtemp.71": No space left on device', null, ["no-space"]],
  ['ERROR:  could not extend file "base/5/1": No space left on device', null, []],
  ["270102  6:00:00 [ERROR] mysqld got signal 6 ;", "SIGABRT", []],
  ["LOG:  received fast shutdown request", null, ["shutdown-request"]],
])("the agent extracts the cause of a server's exit from %s", (log, signal, signs) => {
  expect(parseExitCause(log)).toEqual({ signal, signs });
});

test.each([
  ["its main process", "", [70], true],
  ["a child that its log names", "LOG:  client backend (PID 70) was terminated by signal 9: Killed", [60], true],
  ["another server of the machine", "LOG:  received fast shutdown request", [60], false],
  [
    "another server, while a child was killed by hand",
    "LOG:  checkpointer (PID 7) was terminated by signal 9",
    [],
    false,
  ],
  ["a server whose pid is not known", "", [null], false],
])(
  "the agent blames its server's exit on the OOM killer only if a process of that server was the victim; the victim is %s",
  (_, log, pids, isBlamed) => {
    const kernelLog = "[245.4] Out of memory: Killed process 70 (postgres) total-vm:4711kB, anon-rss:4096kB, UID:101";
    expect(isOomKilled(kernelLog, { log, pids, programs: ["postgres"] })).toBe(isBlamed);
    expect(isOomKilled(kernelLog, { log, pids, programs: ["mysqld"] })).toBe(false);
  },
);
