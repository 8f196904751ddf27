/**
 * A primary that answers its agent's old session and no new connection, on every engine. A tracer stops the one process
 * or thread that accepts connections, as a debugger would.
 * Spec: FENCE-8
 */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { afterAll, beforeAll, describe, expect, test, vi } from "vitest";
import type { Engine } from "../../../agent/engine/engine.ts";
import { serverProcesses } from "../../../agent/os/processes.ts";
import { findRunningPostmaster } from "../../../agent/engine/postgres/host/postmaster.ts";
import { POSTGRES, type SqlSession } from "../../support/harness/database.ts";
import { MARIADB } from "../../support/harness/mariadb.ts";
import { MYSQL } from "../../support/harness/mysql.ts";
import type { RealMember } from "../../support/harness/postgres.ts";
import { makeDirectory } from "../../support/harness/pristine.ts";
import { Stage } from "../../support/harness/stage.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { createServers } from "../../support/harness/test-servers.ts";

const STEP_MS = 60_000;
/** The longest pause between two of the agent's connections. */
const INTERVAL_MS = 30_000;
/** PTRACE_SEIZE and PTRACE_INTERRUPT. The thread continues when the tracer ends. */
const TRACER = `$| = 1; syscall(${process.arch === "arm64" ? 117 : 101}, $_, $ARGV[0] + 0, 0, 0) == 0 or die $! for 0x4206, 0x4207; print "stopped"; <STDIN>`;

describe.runIf(process.getuid?.() === 0).each([POSTGRES, MARIADB, MYSQL])("$title", (database) => {
  let stage: Stage;
  let member: RealMember;
  let engine: Engine;
  let skippedMs = 0;

  beforeAll(async () => {
    stage = await Stage.open(() => {}, database);
    const software = await createServers(database, { directory: makeDirectory(join(stage.tempdir, "one")) });
    [member] = software.members;
    engine = database.engineOf(member, software);
    const started = await engine.start(STEP_MS);
    const opened = started.ok ? await engine.promote(2, STEP_MS) : started;
    if (!opened.ok) throw new Error(`the server does not open (${opened.code}): ${opened.detail}`);
    const now = performance.now.bind(performance);
    vi.spyOn(performance, "now").mockImplementation(() => now() + skippedMs);
  });

  afterAll(async () => {
    vi.restoreAllMocks();
    await engine?.close();
    const left = await stage.end();
    if (left.length > 0) throw new Error(`left behind: ${left.join(", ")}`);
  });

  /** Lets the next connection of the agent be due, and waits until the probes say this about it. */
  async function afterNextConnection(isWanted: (waitMs: number | undefined) => boolean): Promise<void> {
    const probe = (wanted: typeof isWanted) =>
      until("the probe", { deadlineMs: STEP_MS, everyMs: 20 }, async () => {
        const { report, health } = await engine.observe();
        const isSo = report.state === "running" && wanted(health.acceptWaitMs);
        return isSo || notYet(JSON.stringify({ report, health }));
      });
    await probe(() => true);
    skippedMs += INTERVAL_MS;
    await probe(() => true);
    await probe(isWanted);
  }

  test("the agent's probe reports how long a server has left new connections unanswered, until it answers again", async () => {
    const { dataDirectory } = member;
    const pid = database === POSTGRES ? findRunningPostmaster(dataDirectory)?.pid : serverProcesses(dataDirectory)[0];
    const tracer = spawn("perl", ["-e", TRACER, String(pid)], { stdio: ["pipe", "pipe", "inherit"] });
    try {
      expect(String((await Promise.race([once(tracer.stdout, "data"), once(tracer, "exit")]))[0])).toBe("stopped");
      await afterNextConnection((waitMs = 0) => waitMs >= 500);
    } finally {
      tracer.stdin.end();
    }
    await afterNextConnection((waitMs) => waitMs === undefined);
  });

  test("probing writes nothing to the server's error log", async () => {
    await afterNextConnection((waitMs) => waitMs === undefined);
    expect(readFileSync(member.logFile, "utf8")).not.toMatch(/unauthenticated|startup packet|SSL negotiation/);
  });

  test("the agent's probe counts a refusal for too many connections as an answer, not as a hang", async () => {
    const sessions: SqlSession[] = [];
    try {
      await expect(async () => {
        while (sessions.length < 1_000) {
          const session = database.open(member.port);
          sessions.push(session);
          await session.client.connect();
        }
      }).rejects.toThrow(/too many|slots/i);
      await afterNextConnection((waitMs) => waitMs === undefined);
    } finally {
      for (const session of sessions) session.cut("the test is over");
    }
  });
});
