/** `rex agent setup`, `rex agent remove`, `rex coordinator setup` and `remove`: show what is to be done; `--apply` does it. */
import { realpathSync } from "node:fs";
import { inVolume } from "../container/volume.ts";
import { StateFileError } from "../state/state-file.ts";
import { indented, SetupError, taskLines, type Change, type Task } from "./changes.ts";
import { planBackups } from "./backups.ts";
import { planCoordinator, type CoordinatorWords } from "./coordinator.ts";
import { planCoordinatorRemoval, type CoordinatorRemoval } from "./coordinator-remove.ts";
import { thisHost, type Host } from "./host.ts";
import { planJoin } from "./join.ts";
import { serve, type ServiceVerb } from "./service.ts";
import { planTakeOver } from "./take-over.ts";
import { confirm, hasTerminal, readJoinLine } from "./terminal.ts";
import { rehearseUpgrade, type RehearsalOptions } from "./rehearse.ts";
import { planRemoval } from "./remove.ts";
import { planSetup, type Plan } from "./setup.ts";
import type { SetupOptions } from "./server.ts";

interface How {
  apply: boolean;
  json: boolean;
  /** Without `apply`: whether the person is asked. */
  mayAsk?: boolean;
}

/** Exit statuses: 0 all that can be done is done, or was shown; 1 something prevents it. */
export function setupMain(words: SetupOptions, how: How, host: Host = ownHost()): Promise<number> {
  const { join, backups } = words;
  if (backups !== undefined) return carryOut(host, how, () => planBackups(host, words, backups));
  if (words.isTakenOver === true) return carryOut(host, how, () => planTakeOver(host, words));
  if (join === undefined) return carryOut(host, how, () => planSetup(host, words));
  // The line was pasted once, and should not be needed twice.
  const mayAsk = !how.apply && !how.json && hasTerminal();
  return carryOut(host, { ...how, mayAsk }, async () => planJoin(host, words, await readJoinLine(join)));
}

/** systemd takes 1 and 2 for the server's own exit statuses. */
const UNAVAILABLE = 69;

export async function serviceMain(verb: ServiceVerb, host: Host = ownHost()): Promise<number> {
  try {
    await serve(host, verb);
    return 0;
  } catch (error) {
    host.complain(`${error instanceof Error ? error.message : String(error)}\n`);
    return UNAVAILABLE;
  }
}

export function removeMain(how: How & { isPurged?: boolean }, host: Host = ownHost()): Promise<number> {
  return carryOut(host, how, () => {
    if (!host.container) return planRemoval(host, how.isPurged);
    throw new SetupError(["a container's agent ends with its container: type `rex member remove`, then remove that"]);
  });
}

export function removeCoordinatorMain(words: CoordinatorRemoval, how: How, host: Host = ownHost()): Promise<number> {
  return carryOut(host, how, () => planCoordinatorRemoval(host, words));
}

export function rehearseMain(words: RehearsalOptions, json: boolean, host: Host = ownHost()): Promise<number> {
  return rehearseUpgrade(host, words, json);
}

export function setupCoordinatorMain(words: CoordinatorWords, how: How, host: Host = ownHost()): Promise<number> {
  return carryOut(host, how, () => planCoordinator(host, words));
}

/** A link in the path of `rex` may lead to another version later, so the unit names the program itself. */
export function ownHost(): Host {
  return inVolume(thisHost(realpathSync(process.argv[1] ?? "")));
}

async function carryOut(host: Host, given: How, look: () => Promise<Plan>): Promise<number> {
  const done: string[] = [];
  const how = { ...given };
  try {
    if (!host.isRoot)
      throw new SetupError(["this looks at processes and files that only root may see: type it as root"]);
    let plan = await look();
    if (!how.json) host.write(renderFound(plan));
    if (how.mayAsk === true && plan.changes.length > 0) {
      host.write(`${toBeDone(plan).join("\n")}\n`);
      how.apply = await confirm();
      if (!how.apply) host.write("Nothing was changed.\n");
      if (!how.apply) return 0;
    }
    while (how.apply) {
      plan.mayBegin?.();
      await apply(host, plan.changes, { done, json: how.json });
      await plan.finish?.();
      if (plan.next === undefined) break;
      plan = await plan.next.plan();
      if (!how.json) host.write(`\n${renderFound(plan)}`);
    }
    host.write(how.json ? renderJson(plan, how.apply ? done : null) : renderRest(plan, how, done));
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
  return found.map((line) => `${line}\n`).join("");
}

function toBeDone({ changes, next }: Plan): string[] {
  const lines = changes.flatMap(({ what, details }) => [`  ${what}`, ...details.map(indented)]);
  return changes.length === 0 ? [] : ["", "To be done:", ...lines, ...(next ? [`  then ${next.what}`] : [])];
}

function renderRest(plan: Plan, { apply: isApplied }: How, done: string[]): string {
  const { tasks } = plan;
  const changes = isApplied ? done : plan.changes;
  const lines = isApplied ? [] : toBeDone(plan);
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

function renderJson({ found, changes, tasks }: Plan, done: string[] | null): string {
  const open = done === null ? changes.map(({ what, details }) => ({ what, details })) : [];
  return `${JSON.stringify({ ok: true, found, done: done ?? [], changes: open, tasks })}\n`;
}
