/** An operator who reads the problems in `ls`, removes the cause that they name, and types only their remedies. */
import { setTimeout as sleep } from "node:timers/promises";
import type { Status } from "#shared/protocol/api.ts";
import { type Fault, Finding } from "./case.ts";
import { findDefects } from "./health.ts";
import { formatProblem, parseRemedy, type ProblemLine, type Step } from "./remedy.ts";
import type { Testbed } from "./testbed.ts";

const MAX_COMMANDS = 3;
const POLL_MS = 400;
/** An agent needs a few probes to notice a change, so a dataservice is healthy only when it has been so for this long. */
const HEALTHY_MS = 3_000;
/** A person reads a screen for about this long before typing. */
const READING_MS = 4_000;
/** How long the operator waits while nothing changes, and there is nothing to type. */
const IDLE_TIMEOUT_MS = 60_000;
const REPAIR_TIMEOUT_MS = 300_000;

interface View {
  status: Status;
  problems: ProblemLine[];
  /** Empty if the dataservice is healthy. */
  defects: string[];
  /** For how long the problems and the defects have been the same. */
  unchangedMs: number;
}

export class Operator {
  /** What was typed, as it counts towards the limit. */
  readonly commands: string[] = [];
  readonly #testbed: Testbed;
  readonly #fault: Fault;
  #screen = "";
  #changedMs = 0;

  constructor(testbed: Testbed, fault: Fault) {
    this.#testbed = testbed;
    this.#fault = fault;
  }

  /** Waits until `ls` names the injected cause, and removes it. */
  async removeCause(): Promise<void> {
    const { cause, mayBeHarmless = false, showsAtStart = false, removeCause } = this.#fault;
    if (cause)
      await this.#watch(async (view) => {
        const { problems, defects, unchangedMs } = view;
        if (problems.some((problem) => cause.test(formatProblem(problem)))) return true;
        if (showsAtStart && defects.length > 0 && this.commands.length === 0 && (await this.#typeRemedy(view)))
          return false;
        if (unchangedMs > IDLE_TIMEOUT_MS) throw new Finding(`ls does not name the cause ${cause}: ${this.#screen}`);
        return mayBeHarmless && defects.length === 0 && unchangedMs > HEALTHY_MS;
      });
    if (!removeCause) return;
    this.#testbed.log("the operator removes the cause");
    await removeCause();
  }

  /** Types remedies until the dataservice is healthy. */
  repair(): Promise<void> {
    return this.#watch(async (view) => {
      if (view.defects.length === 0) return view.unchangedMs > HEALTHY_MS;
      if (!(await this.#typeRemedy(view)) && view.unchangedMs > IDLE_TIMEOUT_MS)
        throw new Finding(`there is nothing to type: ${this.#screen}`);
      return false;
    });
  }

  /** Returns whether there was something to type. */
  async #typeRemedy({ status, problems, unchangedMs }: View): Promise<boolean> {
    const steps = unchangedMs >= READING_MS && status.operation === null ? this.#chooseSteps(problems) : [];
    for (const step of steps) await this.#type(step);
    if (steps.length > 0) this.#changedMs = performance.now();
    return steps.length > 0;
  }

  /** Takes the most urgent remedy, but prefers one that was not tried yet. */
  #chooseSteps(problems: readonly ProblemLine[]): Step[] {
    const remedies = problems
      .map((problem) => parseRemedy(problem, { mayForce: this.#fault.mayLose === true }))
      .filter((steps) => steps.length > 0);
    const isNew = (steps: Step[]): boolean => steps.some((step) => !this.commands.includes(formatStep(step)));
    const changesSetting = (steps: Step[]): boolean => steps.some(({ kind }) => kind === "agent-setting");
    const untried = remedies.filter(isNew);
    return untried.find(changesSetting) ?? untried[0] ?? remedies[0] ?? [];
  }

  async #type(step: Step): Promise<void> {
    const testbed = this.#testbed;
    if (step.kind === "agent-setting" || step.kind === "restart-agent") return this.#changeAgent(step);
    if (this.commands.length === MAX_COMMANDS)
      throw new Finding(`${MAX_COMMANDS} commands were not enough (${this.commands.join("; ")}): ${this.#screen}`);
    this.commands.push(formatStep(step));
    if (step.kind === "console") return void (await testbed.rex(step.line));
    if (step.kind === "signal") return testbed.kill(step.member, step.pid, step.signal);
    testbed.log(formatStep(step));
    await testbed.sql(step.member, ...step.statements).catch((error: Error) => testbed.log(error.message));
  }

  /** A host's setting that forbids the repair is a cause to remove, and does not count as a command. */
  async #changeAgent(step: Extract<Step, { kind: "agent-setting" | "restart-agent" }>): Promise<void> {
    this.#testbed.log(formatStep(step));
    const host = this.#testbed.cluster.host(step.member);
    const more = { ...host.plan.server?.more, ...(step.kind === "agent-setting" && { [step.key]: step.value }) };
    if (step.kind === "agent-setting") Object.assign(host.plan.server ?? {}, { more });
    else {
      await host.replaceServer({});
      await sleep(READING_MS);
    }
  }

  async #watch(isDone: (view: View) => Promise<boolean>): Promise<void> {
    const endMs = performance.now() + REPAIR_TIMEOUT_MS;
    this.#changedMs = performance.now();
    while (!(await isDone(await this.#look()))) {
      if (performance.now() > endMs) throw new Finding(`no end in ${REPAIR_TIMEOUT_MS / 1_000} s: ${this.#screen}`);
      await sleep(POLL_MS);
    }
  }

  async #look(): Promise<View> {
    const { cluster, usualProblems } = this.#testbed;
    const status = await cluster.status();
    const problems = (status.problems ?? []).filter(({ code }) => !usualProblems.includes(code));
    const defects = findDefects(this.#testbed, status);
    const screen = [defects.join("; ") || "healthy", ...problems.map(formatProblem)].join("\n  ");
    // Durations and sizes change all the time, and are no news.
    if (withoutFigures(screen) !== withoutFigures(this.#screen)) {
      this.#changedMs = performance.now();
      this.#testbed.log(screen);
    }
    this.#screen = screen;
    return { status, problems, defects, unchangedMs: performance.now() - this.#changedMs };
  }
}

function withoutFigures(text: string): string {
  return text.replaceAll(/(?<!db)\d[\d.,]*(?: ?(?:ms|s|min|bytes|[kMG]i?B)\b)?/g, "");
}

function formatStep(step: Step): string {
  switch (step.kind) {
    case "console":
      return step.line;
    case "sql":
      return `${step.member}> ${step.statements.join("; ")}`;
    case "agent-setting":
      return `${step.member}: ${step.key} = "${step.value}" in agent.toml`;
    case "signal":
      return `${step.member}$ kill -${step.signal} ${step.pid}`;
    case "restart-agent":
      return `${step.member}: systemctl restart interrex-agent`;
  }
}
