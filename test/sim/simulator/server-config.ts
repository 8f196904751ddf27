/** A server's configuration: what its files hold, what it was started with, and what a bad value does to it. */
import type { ConfigPort } from "#shared/core/shell/config.ts";
import { NO_CONFIG } from "#shared/domain/server-config.ts";
import type { Random } from "./random.ts";
import type { World } from "./world.ts";
import type { ConfigDocument, ConfigOutcome } from "#shared/domain/messages.ts";

/** A server reads the first at once, and the second only at its start. */
export const RELOADED = "work_mem";
export const READ_AT_START = "shared_buffers";

/** Each is found at another step. */
export const BAD_VALUES = {
  [RELOADED]: ["fails-the-trial", "locks-out"],
  [READ_AT_START]: ["does-not-start", "does-not-stream"],
} as const;

export function isBad({ settings }: ConfigDocument): boolean {
  return Object.entries(BAD_VALUES).some(([name, values]) => values.some((value) => value === settings[name]));
}

export class ServerConfig {
  held = NO_CONFIG;
  /** The value of `READ_AT_START` at the last start. */
  started: string | undefined;

  /** False if the server does not start. */
  start(): boolean {
    this.started = this.held.settings[READ_AT_START];
    return this.started !== "does-not-start";
  }

  get streams(): boolean {
    return this.started !== "does-not-stream";
  }

  outcomeOf(action: "try" | "apply", document: ConfigDocument, isRunning: boolean): ConfigOutcome {
    const { [RELOADED]: reloaded, [READ_AT_START]: atStart } = document.settings;
    const isFound = action === "try" ? reloaded === "fails-the-trial" : reloaded === "locks-out" && isRunning;
    if (isFound) return { ok: false, code: "bad-value", detail: `${RELOADED} ${reloaded}` };
    if (action === "apply") this.held = document;
    return { ok: true, awaitsRestart: isRunning && atStart !== this.started ? [READ_AT_START] : [], overridden: [] };
  }
}

interface Surroundings {
  world: World;
  random: Random;
  taskFailureP: number;
  isRunning: () => boolean;
  /** Runs a deed in the agent's process, if that still lives. */
  act: (deed: () => void) => void;
  onApply: (document: ConfigDocument) => void;
}

export function configPort(config: ServerConfig, around: Surroundings): ConfigPort {
  const { world, random, taskFailureP, isRunning, act, onApply } = around;
  return {
    held: () => config.held,
    run: (action, document, then) => {
      if (action === "apply") onApply(document);
      let isAborted = false;
      world.after(random.between(20, action === "try" ? 1_500 : 400), () =>
        act(() => {
          // An abort can come too late.
          const fails = isAborted ? random.chance(0.5) : world.chaos && random.chance(taskFailureP);
          then(
            fails
              ? { ok: false, code: random.pick(["called-off", "not-written"]), detail: "" }
              : config.outcomeOf(action, document, isRunning()),
          );
        }),
      );
      return () => void (isAborted = true);
    },
  };
}
