/**
 * Measures the memory of a coordinator with TLS and of its standby over time, under the polls of simulated agents.
 * `node test/tools/bench/coordinator-memory.ts [--minutes N] [--services N] [--speed N]`. With `--speed` agents poll so many times as often.
 */
import { randomBytes } from "node:crypto";
import { join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { parseArgs } from "node:util";
import { OwnedChild } from "../../support/harness/child.ts";
import { clientFor, checkHealth } from "../../support/harness/coordinator.ts";
import { median } from "../../support/harness/figures.ts";
import { fixedPorts } from "../../support/harness/ports.ts";
import { REX, runRex } from "../../support/harness/rex.ts";
import { clearDirectory, makeTempdir } from "../../support/harness/tempdir.ts";
import { until } from "../../support/harness/until.ts";
import { LoadedDataservice, type Line } from "./load/dataservice.ts";
import { residentKiB, withDescendants } from "./load/processes.ts";

const { values } = parseArgs({
  options: {
    minutes: { type: "string", default: "15" },
    services: { type: "string", default: "1" },
    speed: { type: "string", default: "1" },
  },
});

const tempdir = makeTempdir();
const token = randomBytes(24).toString("base64url");
const [port = 0, standbyPort = 0] = await fixedPorts(2);
const coordinators: OwnedChild[] = [];
const loaded: LoadedDataservice[] = [];
let tookMs: number[] = [];
const line: Line = {
  url: `http://127.0.0.1:${port}`,
  client: clientFor(`http://127.0.0.1:${port}`, token, new AbortController().signal),
  onPoll: (ms) => void tookMs.push(ms),
  onError: (why) => console.error(`a poll failed: ${why}`),
  speed: Number(values.speed),
};

try {
  await start("first", port);
  while (loaded.length < Number(values.services))
    loaded.push(await LoadedDataservice.start(`load${loaded.length + 1}`, line));
  await start("standby", standbyPort, "--standby", await backup());
  const pids = coordinators.flatMap(({ pid }) => withDescendants(pid));
  console.log("Resident MiB, the most of each minute; the last two are the standby's.");
  printRow("minute", "polls", "median ms", "Node", "workerd", "Node", "workerd");
  for (let minute = 1; minute <= Number(values.minutes); minute += 1) {
    tookMs = [];
    let mostKiB = pids.map(() => 0);
    for (let second = 0; second < 60; second += 1) {
      await pause(1_000);
      mostKiB = pids.map((pid, index) => Math.max(residentKiB(pid), mostKiB[index] ?? 0));
    }
    printRow(minute, tookMs.length, median(tookMs).toFixed(1), ...mostKiB.map((kib) => Math.round(kib / 1_024)));
  }
} finally {
  for (const service of loaded) service.end();
  for (const coordinator of coordinators.toReversed()) await coordinator.end(1_000);
  await clearDirectory(tempdir, { files: [], segments: [] });
}

/** The simulated agents speak plain http, which passes through Node all the same. The standby's link uses TLS. */
async function start(name: string, at: number, ...words: string[]): Promise<void> {
  const child = await OwnedChild.start({
    name,
    command: process.execPath,
    args: [REX, "coordinator", "--data", join(tempdir, name), "--port", String(at), "--http", "on", ...words],
    cwd: tempdir,
    env: { ...process.env, REX_ADMIN_TOKEN: token },
    logFile: join(tempdir, `${name}.log`),
  });
  coordinators.push(child);
  await until(`${name} answers`, { deadlineMs: 60_000, everyMs: 200 }, () =>
    checkHealth(`http://127.0.0.1:${at}`, child),
  );
}

async function backup(): Promise<string> {
  const file = join(tempdir, "backup");
  const environment = {
    REX_URL: `https://127.0.0.1:${port}`,
    REX_TOKEN: token,
    REX_CA_FILE: join(tempdir, "first/ca.pem"),
  };
  const { status, stderr } = await runRex(["coordinator", "backup", file], { environment });
  if (status !== 0) throw new Error(stderr);
  return file;
}

function printRow(...cells: (string | number)[]): void {
  console.log(cells.map((cell) => String(cell).padStart(11)).join(""));
}
