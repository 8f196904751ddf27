/** Implements `rex backup restore`, `rex backup verify --here` and `rex agent inspect`. The console prints what they report. */
import type { LocalRestore, LocalVerify } from "#shared/domain/recovery.ts";
import { scratchDirectory } from "../verify.ts";
import { restoreTo, recoverAndVerify } from "./recover.ts";
import { findSource } from "./source.ts";

export { inspectOldData as inspectMain } from "./inspect.ts";

export const restoreMain: LocalRestore<AbortSignal> = async (flags, task) => {
  const { to: target, into: directory, backup, timeline } = flags;
  return restoreTo({ ...(await findSource(flags, task.signal)), ...task, target, directory, backup, timeline });
};

export const verifyMain: LocalVerify<AbortSignal> = async (flags, task) => {
  const { to: target = "latest", into, backup, timeline } = flags;
  const found = await findSource(flags, task.signal);
  const directory = scratchDirectory(found.neighbour, into);
  return recoverAndVerify({ ...found, ...task, target, directory, backup, timeline });
};
