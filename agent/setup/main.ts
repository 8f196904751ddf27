/** `rex agent setup`, `rex agent remove`, `rex coordinator setup`: show what is to be done; `--apply` does it. */
import { realpathSync } from "node:fs";
import { StateFileError } from "../state/state-file.ts";
import { indented, SetupError, taskLines, type Change, type Task } from "./changes.ts";
import { planCoordinator, type CoordinatorWords } from "./coordinator.ts";
import { thisHost, type Host } from "./host.ts";
import { planRemoval } from "./remove.ts";
import { planSetup, type Plan } from "./setup.ts";
import type { SetupOptions } from "./server.ts";

interface How {
  apply: boolean;
  json: boolean;
}

/** Exit statuses: 0 all that can be done is done, or was shown; 1 something prevents it. */
export function setupMain(words: SetupOptions, how: How, host: Host = ownHost()): Promise<number> {
  return carryOut(host, how, () => planSetup(host, words));
}

export function removeMain(how: How, host: Host = ownHost()): Promise<number> {
  return carryOut(host, how, () => planRemoval(host));
}

export function setupCoordinatorMain(words: CoordinatorWords, how: How, host: Host = ownHost()): Promise<number> {
  return carryOut(host, how, () => planCoordinator(host, words));
}

/** A link in the path of `rex` may lead to another version later, so the unit names the program itself. */
function ownHost(): Host {
  return thisHost(realpathSync(process.argv[1] ?? ""));
}

async function carryOut(host: Host, how: How, look: () => Promise<Plan>): Promise<number> {
  const done: string[] = [];
  try {
    if (!host.isRoot)
      throw new SetupError(["this looks at processes and files that only root may see: type it as root"]);
    const plan = await look();
    if (!how.json) host.write(renderFound(plan));
    if (how.apply) plan.mayBegin?.();
    if (how.apply) await apply(host, plan.changes, { done, json: how.json });
    if (how.apply) await plan.finish?.();
    host.write(how.json ? renderJson(plan, done) : renderRest(plan, how));
    return 0;
  } catch (error) {
    if (!(error instanceof SetupError) && !(error instanceof StateFileError)) throw error;
    const lines = error instanceof SetupError ? error.lines : [error.message];
    if (how.json) host.write(`${JSON.stringify({ ok: false, done, error: lines })}\n`);
    else
      host.complain(
        `${lines.join("\n")}\n${done.length > 0 ? "What was done stays; type the same again to continue.\n" : ""}`,
      );
    return 1;
  }
}

async function apply(host: Host, changes: Change[], { done, json }: { done: string[]; json: boolean }): Promise<void> {
  if (!json && changes.length > 0) host.write("\nDone:\n");
  for (const change of changes) {
    await change.apply();
    done.push(change.what);
    if (!json) host.write([`  ${change.what}`, ...change.details.map(indented), ""].join("\n"));
  }
}

function renderFound({ found }: Plan): string {
  return `${found.join("\n")}\n`;
}

function renderRest({ changes, tasks }: Plan, { apply: isApplied }: How): string {
  const lines: string[] = [];
  if (!isApplied && changes.length > 0) {
    lines.push("", "To be done:");
    for (const { what, details } of changes) lines.push(`  ${what}`, ...details.map(indented));
  }
  const needed = tasks.filter(({ isAdvice }) => isAdvice !== true);
  const advice = tasks.filter(({ isAdvice }) => isAdvice === true);
  lines.push(...listed("Left to you:", needed), ...listed("Worth doing:", advice));
  if (changes.length + needed.length === 0) lines.push("", "Everything is as it should be: nothing was changed.");
  else if (changes.length === 0) lines.push("", "Nothing was changed: there is nothing else to do.");
  else if (!isApplied) lines.push("", `Nothing was changed. To do it, type the same with --apply.`);
  return `${lines.join("\n")}\n`;
}

function listed(title: string, tasks: Task[]): string[] {
  if (tasks.length === 0) return [];
  return ["", title, ...taskLines(tasks)];
}

function renderJson({ found, changes, tasks }: Plan, done: string[]): string {
  const open = changes.map(({ what, details }) => ({ what, details })).slice(done.length);
  return `${JSON.stringify({ ok: true, found, done, changes: open, tasks })}\n`;
}
