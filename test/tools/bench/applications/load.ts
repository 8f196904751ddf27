/** Runs the users of one application, and sums up what they saw. Times are monotonic milliseconds. */
import { setTimeout as pause } from "node:timers/promises";
import { median } from "../../../support/harness/figures.ts";
import type { User } from "./site.ts";

/** A switch or a kill. Whatever ends between its beginning and that of the next one is attributed to it. */
export interface Action {
  kind: "switch" | "kill";
  beganMs: number;
}

interface Request {
  n: number;
  user: User;
  beganMs: number;
  endedMs: number;
  /** Since the user sent the first request after the last success. */
  waitedMs: number;
  error: string | null;
}

type Occasion = "before" | "switch" | "underWayAtKill" | "begunAfterKill";

export interface UserFigures {
  requests: number;
  /** The median duration of a request. */
  usualMs: number;
  errors: Record<Occasion, number>;
  /** For each action, the longest time that a user waited for a success. */
  pausesMs: Record<Action["kind"], number[]>;
  acknowledged: number;
  lost: number[];
  /** `action` counts from 1, and is 0 before the first action. */
  messages: { action: number; occasion: Occasion; message: string }[];
}

const MAX_MESSAGE_LENGTH = 240;

export class Load {
  readonly #users: User[];
  readonly #requests: Request[] = [];
  readonly #loops: Promise<void>[];
  #count = 0;
  #isStopping = false;

  constructor(users: User[]) {
    this.#users = users;
    this.#loops = users.map((user) => this.#run(user));
  }

  /** Whether every user has succeeded with a request that began after `sinceMs`. */
  isServed(sinceMs: number): boolean {
    const successes = this.#requests.filter(({ beganMs, error }) => beganMs > sinceMs && error === null);
    return new Set(successes.map(({ user }) => user)).size === this.#users.length;
  }

  async stop(): Promise<void> {
    this.#isStopping = true;
    await Promise.all(this.#loops);
  }

  summarize(actions: Action[], stored: ReadonlySet<number>): UserFigures {
    const errors = { before: 0, switch: 0, underWayAtKill: 0, begunAfterKill: 0 };
    const messages: UserFigures["messages"] = [];
    const pauses = actions.map(() => 0);
    for (const { beganMs, endedMs, waitedMs, error } of this.#requests) {
      const index = actions.findLastIndex((each) => each.beganMs <= endedMs);
      const action = actions[index];
      if (action) pauses[index] = Math.max(pauses[index] ?? 0, Math.round(waitedMs));
      if (error === null) continue;
      let occasion: Occasion = action ? "switch" : "before";
      if (action?.kind === "kill") occasion = beganMs <= action.beganMs ? "underWayAtKill" : "begunAfterKill";
      errors[occasion] += 1;
      messages.push({ action: index + 1, occasion, message: error });
    }
    const selectPauses = (kind: Action["kind"]): number[] => pauses.filter((_, index) => actions[index]?.kind === kind);
    const written = this.#requests.filter(({ user, error }) => user.isWriter && error === null).map(({ n }) => n);
    return {
      requests: this.#requests.length,
      usualMs: Math.round(median(this.#requests.map(({ beganMs, endedMs }) => endedMs - beganMs))),
      errors,
      pausesMs: { switch: selectPauses("switch"), kill: selectPauses("kill") },
      acknowledged: written.length,
      lost: written.filter((n) => !stored.has(n)),
      messages,
    };
  }

  async #run(user: User): Promise<void> {
    let waitingSinceMs: number | null = null;
    while (!this.#isStopping) {
      const [n, beganMs] = [(this.#count += 1), performance.now()];
      waitingSinceMs ??= beganMs;
      const error = await user.request(n).then(
        () => null,
        ({ message }: Error) => message.replaceAll(/\s+/g, " ").slice(0, MAX_MESSAGE_LENGTH),
      );
      const endedMs = performance.now();
      this.#requests.push({ n, user, beganMs, endedMs, waitedMs: endedMs - waitingSinceMs, error });
      if (error === null) waitingSinceMs = null;
      await pause(user.pauseMs);
    }
  }
}
