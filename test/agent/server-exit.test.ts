/** What is taken from a server's log. Spec: INCIDENT-3 */
import { expect, test } from "vitest";
import { exitIn } from "../../agent/member/server-exit.ts";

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
])("%s", (log, signal, signs) => {
  expect(exitIn(log)).toEqual({ signal, signs });
});
