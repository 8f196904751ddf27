/** Prints a plan of changes to this host, and makes them if `--apply` is given. */
import { realpathSync } from "node:fs";
import { inVolume } from "../container/volume.ts";
import { StateFileError } from "../../member/state/state-file.ts";
import { thisHost, type Host } from "./host.ts";
import { lockHost } from "./host-lock.ts";
import { confirm } from "./terminal.ts";
import { SetupError, type Change } from "../../os/file-changes.ts";
import { indented, formatTasks, mergeRestarts, type Task } from "./tasks.ts";
import type { Plan } from "./changes.ts";

export interface RunPlanOptions {
  apply: boolean;
  json: boolean;
  /** Whether to ask the operator for confirmation when `apply` is false. */
  mayAsk?: boolean;
}

/**
 * Describes the host or container in which this process runs. The path of `rex` is resolved, because the units must
 * name this version, and a symbolic link may later point to another.
 */
export function ownHost(): Host {
  return inVolume(thisHost(realpathSync(process.argv[1] ?? "")));
}

export async function runPlan(host: Host, given: RunPlanOptions, makePlan: () => Promise<Plan>): Promise<number> {
  const done: string[] = [];
  const options = { ...given };
  let unlock: (() => void) | undefined;
  try {
    if (!host.isRoot)
      throw new SetupError(["this command reads processes and files that only root may see: run it as root"]);
    if (options.apply || options.mayAsk === true) unlock = await lockHost(host);
    let plan = await makePlan();
    if (!options.json) host.write(renderFound(plan));
    if (options.mayAsk === true && plan.changes.length > 0) {
      host.write(`${renderPendingChanges(plan).join("\n")}\n`);
      options.apply = await confirm();
      if (!options.apply) host.write("Nothing was changed.\n");
      if (!options.apply) return 0;
    }
    while (options.apply) {
      plan.assertReady?.();
      await apply(host, plan.changes, { done, json: options.json });
      await plan.finish?.();
      if (plan.next === undefined) break;
      plan = await plan.next.plan();
      if (!options.json) host.write(`\n${renderFound(plan)}`);
    }
    plan = { ...plan, tasks: mergeRestarts(plan.tasks) };
    host.write(options.json ? renderJson(plan, options.apply ? done : null) : renderRest(plan, options, done));
    return 0;
  } catch (error) {
    if (!(error instanceof SetupError) && !(error instanceof StateFileError)) throw error;
    const said = error instanceof SetupError ? error.lines : [error.message];
    // A refusal knows only its own stage, and an earlier stage may have changed something.
    const lines = done.length > 0 ? said.map((line) => line.replace(" Nothing was changed.", "")) : said;
    if (options.json) host.write(`${JSON.stringify({ ok: false, done, error: lines })}\n`);
    else
      host.writeError(
        `${lines.join("\n")}\n${done.length > 0 ? "Completed steps are kept; run the same command again to continue.\n" : ""}`,
      );
    return 1;
  } finally {
    unlock?.();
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
  return found.map((line) => `${line}\n`).join("");
}

function renderPendingChanges({ changes, next }: Plan): string[] {
  const lines = changes.flatMap(({ what, details }) => [`  ${what}`, ...details.map(indented)]);
  return changes.length === 0 ? [] : ["", "To be done:", ...lines, ...(next ? [`  then ${next.what}`] : [])];
}

function renderRest(plan: Plan, { apply: isApplied }: RunPlanOptions, done: string[]): string {
  const { tasks } = plan;
  const changes = isApplied ? done : plan.changes;
  const lines = isApplied ? [] : renderPendingChanges(plan);
  const needed = tasks.filter(({ isAdvice }) => isAdvice !== true);
  const advice = tasks.filter(({ isAdvice }) => isAdvice === true);
  lines.push(...renderTaskList("Left to you:", needed), ...renderTaskList("Worth doing:", advice));
  if (changes.length + needed.length === 0) lines.push("", "Everything is as it should be: nothing was changed.");
  else if (changes.length === 0) lines.push("", "Nothing was changed: there is nothing else to do.");
  else if (!isApplied) lines.push("", `Nothing was changed. To do it, run the same command with --apply.`);
  return `${lines.join("\n")}\n`;
}

function renderTaskList(title: string, tasks: Task[]): string[] {
  if (tasks.length === 0) return [];
  return ["", title, ...formatTasks(tasks)];
}

function renderJson({ found, changes, tasks }: Plan, done: string[] | null): string {
  const pending = done === null ? changes.map(({ what, details }) => ({ what, details })) : [];
  return `${JSON.stringify({ ok: true, found, done: done ?? [], changes: pending, tasks })}\n`;
}
