/** A server that reads its log after a crash is waited for as long as it gets on, however long that takes. */
import { execFileSync } from "node:child_process";
import { setTimeout as pause } from "node:timers/promises";
import { afterAll, beforeAll, expect, test } from "vitest";
import { serverProcesses, readProcessTitle } from "../../../agent/os/processes.ts";
import { mustBeOk, Replicated, STEP_MS, type Node } from "./replicated.ts";
import { server } from "../../support/servers/servers.ts";
import { until } from "../../support/harness/until.ts";

/** Less than the held recovery takes, and more than a busy host hangs by itself. */
const START_MS = 6_000;
const HELD_MS = 2_000;
/** So many files are held. There are more, of which a busy host may show this test only some. */
const HOLDS = 3;
const SETTINGS = ["max_wal_size = '4GB'", "checkpoint_timeout = '1h'", "full_page_writes = on"];

let cluster: Replicated;
let node: Node;

beforeAll(async () => {
  cluster = await Replicated.make(server, { count: 1, settings: () => SETTINGS });
  await cluster.open();
  node = cluster.node(0);
});
afterAll(() => cluster.remove());

/** Leaves a server with many files of log to be read. */
async function crash(): Promise<void> {
  await cluster.sql(node, "CHECKPOINT");
  await cluster.sql(node, "INSERT INTO kept SELECT generate_series(1, 2500000)");
  await cluster.kill(node);
  // The server's own sync of one large file would show no progress.
  execFileSync("sync", ["--file-system", node.member.dataDirectory]);
}

/** Who reads the log, and which file of it. */
function reader(): { pid: number; title: string } | undefined {
  return serverProcesses(node.member.dataDirectory)
    .map((pid) => ({ pid, title: readProcessTitle(pid) }))
    .find(({ title }) => / recovering [0-9A-F]{24}$/.test(title));
}

test("a start waits for a recovery that makes progress, and reports one that hangs", async () => {
  await crash();
  const beganMs = performance.now();
  const starting = node.engine.start(START_MS);
  const ended = new AbortController();
  void starting.finally(() => ended.abort());
  const held = new Set<string>();
  while (!ended.signal.aborted) {
    const found = reader();
    if (found && held.size < HOLDS && !held.has(found.title)) {
      held.add(found.title);
      process.kill(found.pid, "SIGSTOP");
      await pause(HELD_MS);
      process.kill(found.pid, "SIGCONT");
    }
    await pause(2);
  }
  expect(await starting).toEqual({ ok: true });
  expect(held.size).toBe(HOLDS);
  expect(performance.now() - beganMs).toBeGreaterThan(START_MS);

  mustBeOk(await node.engine.promote(4, 30_000));
  await crash();
  const again = node.engine.start(START_MS);
  await until("the log is read", () => reader() !== undefined);
  const pid = reader()?.pid ?? 0;
  process.kill(pid, "SIGSTOP");
  const told = expect.stringMatching(/hangs: postgres: startup recovering [0-9A-F]{24}$/) as string;
  expect(await again).toEqual({ ok: false, code: "not-ready", detail: told });
  process.kill(pid, "SIGCONT");
  mustBeOk(await node.engine.start(STEP_MS));
});
