/**
 * The engine of one agent. It carries out tasks on the simulated server, with realistic delays. Some tasks are only
 * half done, and some take effect after they have been reported as failed. Spec: UPSTREAM-1
 */
import type { TaskCode } from "#shared/domain/task-codes.ts";
import { encodeBlockResult } from "#shared/domain/session-block.ts";
import type { Task } from "#shared/core/member/state.ts";
import type { TaskHooks } from "#shared/core/shell/ports.ts";
import { encodeCopyProgress } from "#shared/domain/copy-progress.ts";
import { DEMOTED, type Transactions } from "#shared/domain/messages.ts";
import { buildTransactionsReport } from "#shared/domain/transactions.ts";
import type { Random } from "./random.ts";
import type { Server } from "./server.ts";
import type { Appointment, World } from "./world.ts";

/** The longest fence. With a late timer it still ends within the declared bound of 1,500 ms. */
const FENCE_LONGEST_MS = 1_420;

/** Tasks that fail while the server refuses its agent's login. */
const NEEDS_CONNECTION: ReadonlySet<Task["kind"]> = new Set([
  "adopt",
  "follow",
  "freeze",
  "prepare",
  "shut",
  "reopen",
  "sync",
]);
const COPIES: ReadonlySet<Task["kind"]> = new Set(["rebuild", "provision", "fetch-tail"]);
/** Tasks that work while the server's disk hangs. */
const NEEDS_NO_DISK: ReadonlySet<Task["kind"]> = new Set(["fence", "settle", "start", "ask-upstream"]);

export type Outcome =
  | { ok: true; value?: string; transactions?: Transactions }
  | { ok: false; code: TaskCode; detail: string };

const LATE: Outcome = { ok: false, code: "not-in-time", detail: "" };

type Copying = Pick<TaskHooks, "mayReplace" | "onProgress">;

export type FetchTailTask = Extract<Task, { kind: "fetch-tail" }>;

export interface EnginePorts {
  world: World;
  random: Random;
  server: Server;
  taskFailureP: number;
  /** Whether a promotion takes the given timeline number, like the real engine, or the first unknown to the server. */
  reservesTimelines: boolean;
  /** Whether servers say truly whether they are writable. */
  answersUpstream: boolean;
  hasLongTransactions: boolean;
  hasStalls: boolean;
  hasQuickSwitches: boolean;
  /** Called before the server becomes a copy of `source`. */
  onReplace: (source: Server) => void;
  /** The dead server of a peer, if its agent would now give away its log. */
  deadServerOf: (task: FetchTailTask) => Server | null;
}

interface RunningTask {
  task: Task;
  during: Copying;
  /** The changes to the server that the task has scheduled. */
  deeds: Appointment[];
  /** How many of these changes are still to come. */
  pending: number;
  end: Appointment | null;
  finished: (outcome: Outcome) => void;
}

/** The future result of a task. It must come within `withinMs`, by default the task's deadline. */
interface Begun {
  takesMs: number;
  outcome: () => Outcome;
  withinMs?: number;
}

export class Engine {
  readonly #ports: EnginePorts;
  #running: RunningTask[] = [];
  readonly #unfinished = new Set<Task>();

  constructor(ports: EnginePorts) {
    this.#ports = ports;
  }

  /** Whether a promotion that has begun can still make the server writable. */
  get isPromoting(): boolean {
    return this.#running.some(({ task, deeds }) => task.kind === "promote" && deeds.some((deed) => deed.act !== null));
  }

  /** The tasks that have begun and not ended. */
  get tasks(): Task[] {
    return [...this.#unfinished];
  }

  /** An operator has cancelled the copy under way, or a newer command the fetch of a tail. */
  cancelCopy(): void {
    this.#callOff((kind) => COPIES.has(kind));
  }

  #callOff(isMeant: (kind: Task["kind"]) => boolean): void {
    for (const running of this.#running.filter(
      ({ task, end }) => isMeant(task.kind) && end?.act && this.#unfinished.has(task),
    )) {
      this.#ports.world.cancel(running.end);
      for (const deed of running.deeds) this.#ports.world.cancel(deed);
      running.pending = 0;
      const end = (): void => running.finished({ ok: false, code: "called-off", detail: "" });
      running.end = this.#ports.world.after(5, end);
    }
  }

  /** Begins a task. `finished` is called once, unless the agent ends before that. */
  run(task: Task, then: (outcome: Outcome) => void, during: Copying): void {
    this.#unfinished.add(task);
    const finished = (outcome: Outcome): void => {
      if (this.#unfinished.delete(task)) then(outcome);
    };
    // A fence cancels everything else that is to be done to the server.
    if (task.kind === "fence") this.#cancelDeeds(() => true);
    // As in the real engines, a block that has not begun yet never does after its end was asked for.
    if (task.kind === "reopen") this.#cancelDeeds((kind) => kind === "shut");
    if (task.kind === "reopen" || task.kind === "prepare" || task.kind === "fence")
      this.#callOff((kind) => kind === "prepare");
    const running: RunningTask = { task, during, deeds: [], pending: 0, end: null, finished };
    if (task.kind === "provision")
      during.onProgress(encodeCopyProgress({ copiedBytes: 1, totalBytes: null, forMs: 0 }));
    this.#running.push(running);
    this.#beginOnceAble(running, this.#ports.world.nowMs + task.deadlineMs);
  }

  /** While the disk hangs, a task that needs it does not come to its first step. */
  #beginOnceAble(running: RunningTask, deadlineMs: number): void {
    const { world } = this.#ports;
    if (!this.#waitsForDisk(running)) return this.#work(running, deadlineMs - world.nowMs);
    running.pending = 1;
    const look = (): void => {
      if (running.pending === 0 || world.nowMs >= deadlineMs) return running.finished(LATE);
      running.pending = 0;
      this.#beginOnceAble(running, deadlineMs);
    };
    running.end = world.after(Math.min(50, deadlineMs - world.nowMs), look);
  }

  #work(running: RunningTask, leftMs: number): void {
    const { takesMs, outcome, withinMs = leftMs } = this.#begin(running.task, running);
    const isTimely = takesMs <= withinMs;
    const { world, server } = this.#ports;
    const deadlineMs = world.nowMs + withinMs;
    const isGivenUp = (): boolean => this.#waitsForDisk(running) && !server.isAsleep && world.nowMs >= deadlineMs;
    // After a machine has slept, a task ends only when all its changes are done.
    const end = (): void => {
      if (isTimely && running.pending > 0 && !isGivenUp()) running.end = world.after(10, end);
      else running.finished(isTimely && running.pending === 0 ? outcome() : LATE);
    };
    running.end = world.after(Math.min(takesMs, withinMs), end);
  }

  /** The agent's process has ended. It gets no more results, but changes that it has requested may still happen. */
  orphan(): void {
    const { world, random } = this.#ports;
    for (const { end } of this.#running) world.cancel(end);
    this.#cancelDeeds((kind) => (kind !== "promote" && kind !== "start") || random.chance(0.5));
  }

  /** The machine has stopped, and nothing that was planned on it happens. */
  stop(): void {
    for (const { end } of this.#running) this.#ports.world.cancel(end);
    this.#cancelDeeds(() => true);
  }

  #cancelDeeds(isCancelled: (kind: Task["kind"]) => boolean): void {
    for (const running of this.#running) {
      if (!isCancelled(running.task.kind)) continue;
      for (const deed of running.deeds) this.#ports.world.cancel(deed);
      running.pending = 0;
    }
    this.#running = this.#running.filter(({ deeds, end }) => [...deeds, end].some((pending) => pending?.act));
  }

  /** Runs `deed` in `afterMs`, or as soon after that as the machine is awake. */
  #later(running: RunningTask, afterMs: number, deed: () => void): void {
    const { world, server } = this.#ports;
    const attempt = (): void => {
      if (server.isAsleep || this.#waitsForDisk(running)) return void running.deeds.push(world.after(50, attempt));
      running.pending -= 1;
      deed();
    };
    running.pending += 1;
    running.deeds.push(world.after(afterMs, attempt));
  }

  #waitsForDisk({ task }: RunningTask): boolean {
    return this.#ports.server.isDiskStuck && !NEEDS_NO_DISK.has(task.kind);
  }

  #begin(task: Task, running: RunningTask): Begun {
    const { random, server, world } = this.#ports;
    const { refusal } = server;
    if (refusal && NEEDS_CONNECTION.has(task.kind))
      return {
        takesMs: random.between(1, 20),
        outcome: () => ({ ok: false, code: "refused-by-server", detail: refusal.detail }),
      };
    const fails = world.chaos && random.chance(this.#ports.taskFailureP);
    const isDeed = !fails || random.chance(0.5);
    const failed: Outcome = { ok: false, code: "engine-failed", detail: "" };
    const fixed = (takesMs: number) => ({ takesMs, outcome: (): Outcome => (fails ? failed : { ok: true }) });
    switch (task.kind) {
      case "adopt":
        if (isDeed) server.standbySignal = true;
        return fixed(random.between(5, 100));
      case "promote":
        return this.#promote(running, fails, task.timeline);
      case "follow":
        if (isDeed) server.follow(task.upstream);
        return fixed(random.between(5, 200));
      case "freeze":
        if (isDeed) server.follow(null);
        return fixed(random.between(5, 200));
      case "start": {
        server.standbySignal = true;
        const takesMs = random.between(100, world.chaos ? 4_000 : 1_000);
        if (isDeed && task.isAlone) server.follow(null);
        if (isDeed) server.start(takesMs);
        return fixed(takesMs + 1);
      }
      case "fence": {
        if (task.mayDemote && !fails && random.chance(0.8)) return this.#demote(running);
        const slowestMs = random.chance(0.3) ? FENCE_LONGEST_MS : random.between(5, FENCE_LONGEST_MS);
        const isPatient = task.patienceMs > 0 && random.chance(0.8);
        const longestMs = isPatient ? Math.min(task.patienceMs, slowestMs) : slowestMs;
        const killMs = server.life === null ? 1 : world.chaos ? longestMs : 200;
        this.#later(running, killMs, () => {
          if (isPatient || random.chance(0.5)) server.stopInOrder();
          else server.kill();
          // The next start is read-only, whoever makes it.
          server.standbySignal = true;
        });
        const takesMs = killMs + random.between(1, 60);
        const { outcome } = fixed(takesMs);
        const notGone: Outcome = { ok: false, code: "processes-left", detail: "" };
        return { takesMs, outcome: () => (server.isDying ? notGone : outcome()), withinMs: takesMs };
      }
      case "settle":
        return { takesMs: random.between(5, 200), outcome: () => this.#settled() };
      case "prepare":
        if (this.#ports.hasLongTransactions && world.chaos && !fails) return this.#prepareBesideTransactions(task);
        return fixed(random.between(5, world.chaos && !this.#ports.hasQuickSwitches ? 3_000 : 100));
      case "shut":
        return this.#shut(running, fails, task);
      case "reopen":
        server.isSessionBlocked = false;
        return fixed(random.between(1, 20));
      case "ask-upstream": {
        const upstream = server.serverAt(task.upstream);
        const takesMs = random.between(1, 150);
        let answer: string = "no-answer";
        this.#later(running, takesMs / 2, () => {
          answer = this.#ports.answersUpstream ? (upstream?.answerTo(server.name) ?? "no-answer") : "read-only";
        });
        return { takesMs, outcome: () => (fails ? failed : { ok: true, value: answer }) };
      }
      case "sync": {
        // If two sync sets are pending, only the newer one is still written.
        this.#supersede(running);
        const takesMs = random.between(5, world.chaos && random.chance(0.2) ? 2_000 : 100);
        // The set takes effect some time before that is known for certain.
        if (isDeed) this.#later(running, random.between(0, takesMs), () => server.waitFor(task.set));
        return fixed(takesMs + 1);
      }
      case "fetch-tail":
        return this.#fetchTail(running, fails, task);
      case "rebuild":
        return this.#rebuild(running, fails, task);
      case "provision":
        return this.#provision(running, fails, task);
      case "restart": {
        const takesMs = random.between(100, world.chaos ? 4_000 : 1_000);
        server.standbySignal = true;
        if (isDeed && task.isAlone) server.follow(null);
        this.#later(running, 1, () => {
          server.stopInOrder();
          if (isDeed) server.start(takesMs - 1);
        });
        return fixed(takesMs + 1);
      }
    }
  }

  /** The agent may end between the steps. If the second finds an obstacle, the server is stopped after all. */
  #demote(running: RunningTask): Begun {
    const { random, server, world } = this.#ports;
    const takesMs = random.between(5, world.chaos ? 1_000 : 50);
    let isDemoted = false;
    this.#later(running, random.between(takesMs / 2, takesMs), () => (isDemoted = server.demote()));
    this.#later(running, takesMs, () => {
      server.standbySignal = true;
      isDemoted &&= !world.chaos || random.chance(0.9);
      if (!isDemoted) server.stopInOrder();
    });
    const outcome = (): Outcome =>
      server.isDying
        ? { ok: false, code: "processes-left", detail: "" }
        : { ok: true, value: isDemoted ? DEMOTED : "" };
    return { takesMs: takesMs + 1, outcome, withinMs: takesMs + 1 };
  }

  #supersede(newer: RunningTask): void {
    const older = this.#running.filter((running) => running !== newer && running.task.kind === newer.task.kind);
    for (const running of older) {
      for (const deed of running.deeds) this.#ports.world.cancel(deed);
      running.pending = 0;
    }
  }

  /** A server that somebody has started again is left alone if it is read-only. */
  #settled(): Outcome {
    const { process, isDying } = this.#ports.server;
    if (isDying) return { ok: false, code: "not-in-time", detail: "" };
    if (process.kind === "running" && !process.inRecovery) return { ok: false, code: "writable", detail: "" };
    if (process.kind === "starting") return { ok: false, code: "not-in-time", detail: "" };
    return { ok: true };
  }

  #prepareBesideTransactions({ transactions: order }: Extract<Task, { kind: "prepare" }>): Begun {
    const { random } = this.#ports;
    const isOpen = random.chance(0.7);
    const waitMs = order?.kind === "wait" ? order.forMs : 0;
    const open = { session: 1, user: "app", database: "app", client: "job", ageMs: 5_000, isIdle: false };
    return {
      takesMs: random.between(isOpen ? waitMs : 0, waitMs + 1_000) + 5,
      outcome: () => ({ ok: true, ...buildTransactionsReport(isOpen ? [open] : []) }),
    };
  }

  #shut(running: RunningTask, fails: boolean, task: Extract<Task, { kind: "shut" }>): Begun {
    const { random, server, world } = this.#ports;
    const { life } = server;
    server.isSessionBlocked = life !== null;
    const takesMs = random.between(1, world.chaos && !this.#ports.hasQuickSwitches ? 1.2 * task.drainMs : 50);
    if (fails) this.#later(running, takesMs, () => (server.isSessionBlocked = false));
    // The session block belongs to the server's process, and ends by itself at the deadline.
    world.after(task.deadlineMs, () => {
      if (server.life === life) server.isSessionBlocked = false;
    });
    const failure: Outcome = { ok: false, code: "sessions-left", detail: "" };
    const isWatched = random.chance(0.7);
    const { stallMs: stalledMs = Infinity } = task;
    if (this.#ports.hasStalls && !fails && !isWatched && takesMs > stalledMs) {
      this.#later(running, stalledMs, () => (server.isSessionBlocked = false));
      const value = encodeBlockResult({ ended: 1, hasSuccessorAll: false, stalledMs });
      return { takesMs: stalledMs + 1, outcome: () => ({ ok: true, value }) };
    }
    const outcome = (): Outcome => {
      const hasSuccessorAll = isWatched && server.isConfirmedBy(task.successor);
      return { ok: true, value: encodeBlockResult({ ended: 2, hasSuccessorAll }) };
    };
    return { takesMs, outcome: () => (fails ? failure : outcome()) };
  }

  /** Sometimes only a part of the tail arrives, and sometimes it arrives too late. */
  #fetchTail(running: RunningTask, fails: boolean, task: FetchTailTask): Begun {
    const { random, server, world } = this.#ports;
    const takesMs = random.between(2, world.chaos && random.chance(0.2) ? 1.5 * task.deadlineMs : 200);
    const share = fails ? random.between(0, 1) : 1;
    let bytes: number | null = null;
    this.#later(running, takesMs / 2, () => {
      const dead = this.#ports.deadServerOf(task);
      if (dead) bytes = server.takeTail(dead, share);
    });
    const failure: Outcome = { ok: false, code: "tail-not-had", detail: "" };
    return { takesMs, outcome: () => (bytes === null || fails ? failure : { ok: true, value: String(bytes) }) };
  }

  #rebuild(running: RunningTask, fails: boolean, { upstream, automatic }: Extract<Task, { kind: "rebuild" }>): Begun {
    const { random, server } = this.#ports;
    const source = server.serverAt(upstream);
    const takesMs = random.between(50, 3_000);
    const isRefused = random.chance(0.2) && !automatic;
    let isDone = false;
    this.#later(running, takesMs - 1, () => {
      if (isRefused || fails || !source || source.answerTo(server.name) !== "writable") return;
      isDone = this.#replace(running, source);
    });
    const refusal: Outcome = { ok: false, code: "rebuild-not-allowed", detail: "" };
    const failure: Outcome = { ok: false, code: "rewind-failed", detail: "" };
    const incarnation = `incarnation-${random.whole(0, 1_000_000_000)}`;
    return { takesMs, outcome: () => (isRefused ? refusal : isDone ? { ok: true, value: incarnation } : failure) };
  }

  /** Returns whether the agent has permitted it. */
  #replace({ during }: RunningTask, source: Server): boolean {
    let isPermitted = false;
    during.mayReplace((may) => (isPermitted = may.ok));
    if (!isPermitted) return false;
    this.#ports.onReplace(source);
    this.#ports.server.becomeCopyOf(source);
    return true;
  }

  /** Replicas can be copied, too. A crash meanwhile leaves the old server in its place. */
  #provision(running: RunningTask, fails: boolean, { upstream }: Extract<Task, { kind: "provision" }>): Begun {
    const { random, server } = this.#ports;
    const source = server.serverAt(upstream);
    const takesMs = random.between(50, 8_000);
    let isDone = false;
    this.#later(running, takesMs - 1, () => {
      if (fails || !source || source.answerTo(server.name) === "no-answer") return;
      isDone = this.#replace(running, source);
    });
    const failure: Outcome = { ok: false, code: "clone-failed", detail: "" };
    const incarnation = `incarnation-${random.whole(0, 1_000_000_000)}`;
    return { takesMs, outcome: () => (isDone ? { ok: true, value: incarnation } : failure) };
  }

  #promote(running: RunningTask, fails: boolean, timeline: number): Begun {
    const { random, server, world } = this.#ports;
    server.follow(null);
    const { life } = server;
    const reservedTimeline = this.#ports.reservesTimelines ? timeline - 1 : 0;
    const isSlow = world.chaos && random.chance(0.1);
    const opensMs = random.between(20, isSlow ? 12_000 : 400);
    let isOpen = false;
    if (life !== null && (!fails || random.chance(0.5))) {
      const open = (): void => {
        // What was received is applied first, however long that takes.
        if (server.isApplying) return this.#later(running, 50, open);
        isOpen = server.promote(life, reservedTimeline);
      };
      this.#later(running, opensMs, open);
    }
    const failure: Outcome = { ok: false, code: "promotion-failed", detail: "" };
    return { takesMs: opensMs + random.between(1, 60), outcome: () => (isOpen && !fails ? { ok: true } : failure) };
  }
}
