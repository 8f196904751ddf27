/** How MySQL's sessions are ended before its server is stopped. The server is a program that only has its name. */
import { once } from "node:events";
import { type ChildProcess, spawn } from "node:child_process";
import { copyFileSync, mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { pino } from "pino";
import { afterEach, beforeEach, expect, test } from "vitest";
import { MYSQL } from "../../../../../agent/engine/mysql/engine.ts";
import { binlogEngine } from "../../../../../agent/engine/binlog/driver.ts";

let directory: string;
let server: ChildProcess;
beforeEach(async () => {
  directory = mkdtempSync(join(tmpdir(), "interrex-mysql-stop-"));
  copyFileSync("/bin/sleep", join(directory, "mysqld"));
  server = spawn(join(directory, "mysqld"), ["60"], { cwd: directory, stdio: "ignore" });
  await once(server, "spawn");
});
afterEach(() => {
  server.kill("SIGKILL");
  rmSync(directory, { recursive: true });
});

// Spec: SWITCH-5, FENCE-1
test.each([
  ["may use a sixth of the time for a clean stop", { fastMs: 6_000, takesMs: 0 }, { givenMs: [1_000], by: "SIGTERM" }],
  [
    "leads to SIGKILL if it uses up the time for a clean stop",
    { fastMs: 60, takesMs: 70 },
    { givenMs: [10], by: "SIGKILL" },
  ],
  ["is skipped if there is no time for a clean stop", { fastMs: 0, takesMs: 0 }, { givenMs: [], by: "SIGKILL" }],
])(
  "when the agent fences MySQL, the step that ends the server's sessions %s",
  async (_, { fastMs, takesMs }, expected) => {
    const givenMs: number[] = [];
    const beforeStop = async (_connection: unknown, ms: number) => {
      givenMs.push(ms);
      await pause(takesMs);
    };
    const unused = { binDirectory: directory, socketDirectory: directory, listenHost: "127.0.0.1", port: 1, user: "u" };
    const options = {
      ...unused,
      dataDirectory: directory,
      replicationUser: "r",
      passwordFile: null,
      applicationName: "db1",
      runAs: null,
      probeTimeoutMs: 500,
      logFile: join(directory, "log"),
      configFile: null,
      rebuild: null,
      log: pino({ level: "silent" }),
    };
    const engine = binlogEngine(options, { ...MYSQL, beforeStop, endCommits: async () => ({ isDone: false }) });
    const ended = once(server, "exit");
    expect(await engine.fence({ fastMs, killMs: 20_000, deadlineMs: 30_000 })).toEqual({ ok: true });
    const [, by] = (await ended) as [unknown, string];
    expect({ givenMs, by }).toEqual(expected);
    await engine.close();
  },
);
