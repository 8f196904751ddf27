// Runs the test suites and ends with one plain line of the real counts.
// Arguments go to vitest: `npm test -- test/core`, `npm test -- --project unit`. Without any, everything is run in two lanes. One
// has the tests of real servers. The other has all other suites, and after them those tests of real servers that mostly wait.
import { spawn } from "node:child_process";
import { closeSync, mkdtempSync, openSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { setPriority, tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { fileURLToPath } from "node:url";
import { nodeForSources } from "../node.mjs";
import { countsOf } from "./report.mjs";

const root = dirname(dirname(fileURLToPath(import.meta.url)));
const { node, flags } = nodeForSources();
if (flags.length > 0) {
  console.log("vitest needs Node 24: install it from https://nodejs.org, or micromamba, which fetches it");
  process.exit(1);
}
const scratch = mkdtempSync(join(tmpdir(), "interrex-test-"));
const environment = { ...process.env, PATH: `${dirname(node)}:${process.env.PATH}` };

const DEADLINE_MS = 80 * 60_000;
/** What runs beside the tests of real servers has a tenth of what they have, where both want a processor. */
const NICE = 10;
/** And so may take its time. */
const PATIENT = ["--testTimeout=120000", "--hookTimeout=120000"];
/** Tests of real servers that mostly wait, for a lease or a deadline to end. So they disturb others least. */
const WAITING = [
  "alone",
  "archive-backlog",
  "bad-days",
  "firewall-failover",
  "guardian",
  "older-data",
  "rebuild",
  "replicating",
  "restarted-alone",
  "slots",
  "stories/states",
  "troubles-told",
  "upgrade",
].map((name) => `test/live/${name}.test.ts`);

const running = new Set();
for (const signal of ["SIGINT", "SIGTERM"]) {
  process.once(signal, () => {
    for (const end of running) end();
    rmSync(scratch, { recursive: true, force: true });
    process.exit(1);
  });
}

/** Runs Node to its end, within the deadline, and returns its exit status. `log`: a file for all that it says. */
function run(args, { log = null, givesWay = false } = {}) {
  return new Promise((resolve) => {
    const isBeside = log !== null;
    const output = isBeside ? openSync(log, "w") : null;
    const stdio = isBeside ? ["ignore", output, output] : "inherit";
    const child = spawn(node, args, { cwd: root, env: environment, stdio, detached: isBeside });
    if (isBeside) closeSync(output);
    if (givesWay && child.pid) giveWay(child.pid);
    const end = () => {
      try {
        process.kill(isBeside ? -child.pid : child.pid, "SIGKILL");
      } catch {
        // It has just ended.
      }
    };
    running.add(end);
    const timer = setTimeout(() => {
      console.log(`not ended within ${DEADLINE_MS / 60_000} min: ${args.join(" ")}`);
      end();
    }, DEADLINE_MS);
    const ended = (status) => {
      clearTimeout(timer);
      running.delete(end);
      resolve(status ?? 1);
    };
    child.once("error", (error) => {
      console.log(`does not start: ${error.message}`);
      ended(1);
    });
    child.once("exit", ended);
  });
}

/** Where the kernel groups processes by session for scheduling, the niceness of the group is what counts. */
function giveWay(pid) {
  try {
    setPriority(pid, NICE);
    writeFileSync(`/proc/${pid}/autogroup`, String(NICE));
  } catch {
    // Not on this kernel: all run with the same right.
  }
}

function vitest(name, args) {
  const report = join(scratch, `${name}.json`);
  const reporters = ["--reporter=default", "--reporter=json", `--outputFile.json=${report}`];
  const log = join(scratch, `${name}.log`);
  return { report, log, args: ["node_modules/vitest/vitest.mjs", "run", ...reporters, ...args] };
}

/** In two lanes; what the second says comes after the first has ended. */
async function runEverything() {
  const live = vitest("live", ["--project", "live", ...WAITING.map((file) => `--exclude=${file}`)]);
  const others = vitest("others", ["--project", "unit", "--project", "worker", "--project", "package", ...PATIENT]);
  const waiting = vitest("waiting", ["--project", "live", ...WAITING]);
  const first = run(live.args);
  others.status = await run(others.args, { log: others.log, givesWay: true });
  waiting.status = await run(waiting.args, { log: waiting.log });
  live.status = await first;
  for (const { log } of [others, waiting]) process.stdout.write(readFileSync(log));
  const all = [live, others, waiting];
  return { status: all.some(({ status }) => status !== 0) ? 1 : 0, counts: all.map(({ report }) => countsOf(report)) };
}

async function runSome(args) {
  const some = vitest("some", args);
  return { status: await run(some.args), counts: [countsOf(some.report)] };
}

const asked = process.argv.slice(2);
let status = (await run(["worker/build.mjs"])) || (await run(["agent/build.mjs"]));
let all = [{ passed: 0, failed: 1, skipped: 0, failures: ["the Worker or the agent cannot be built"] }];
if (status === 0) {
  const done = await (asked.length === 0 ? runEverything() : runSome(asked));
  status = done.status;
  all = done.counts;
}
rmSync(scratch, { recursive: true, force: true });
const sum = (key) => all.reduce((total, counts) => total + counts[key], 0);
const [passed, failed, skipped] = ["passed", "failed", "skipped"].map(sum);
if (process.env.CI === "true" && skipped > 0) {
  console.log("with CI=true nothing may be skipped");
  status = 1;
}
// Of a long output often only the end is kept: what failed stands there, by name.
for (const line of all.flatMap(({ failures }) => failures)) console.log(`failed: ${line}`);
if (failed > 0 || all.some((counts) => counts.passed === 0)) status = 1;
console.log(`${passed} passed, ${failed} failed${skipped > 0 ? `, ${skipped} skipped` : ""}`);
process.exit(status);
