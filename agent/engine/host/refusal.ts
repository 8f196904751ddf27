import type { EngineOutcome } from "../engine.ts";

/** An operation was refused or failed. The engine turns this into an outcome. */
export class Refusal extends Error {
  readonly code: string;

  constructor(code: string, detail: string) {
    super(detail);
    this.code = code;
  }
}

/** Asks the agent before a step that cannot be taken back. Throws its refusal. */
export async function mustMay(ask: () => Promise<EngineOutcome>): Promise<void> {
  const may = await ask();
  if (!may.ok) throw new Refusal(may.code, may.detail);
}

/** Throws once a fence has overtaken the task: what it does must not outlive the server. */
export function mustNotBeFenced({ isCalledOff }: { isCalledOff: () => boolean }): void {
  if (isCalledOff()) throw new Refusal("called-off", "a fence or a newer command has come");
}

/** The same task, which `signal` calls off as a fence does. */
export function endedBy<Task extends { isCalledOff: () => boolean }>(signal: AbortSignal, task: Task): Task {
  return { ...task, isCalledOff: () => signal.aborted || task.isCalledOff() };
}
