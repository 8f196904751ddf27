/**
 * The interface between the supervisor and the engine-specific code. `engine.ts` documents what each operation means. A
 * driver throws when an operation fails; the supervisor handles queueing and cancellation, and turns errors into
 * outcomes.
 */
import type { Endpoint, LogPoint, SwitchStopOptions, SyncSet, Transaction } from "#shared/domain/messages.ts";
import type { Position } from "#shared/domain/position.ts";
import type { Deadline } from "../os/deadline.ts";
import type { ClientWatch } from "./client-watch.ts";
import type { ConditionMonitor } from "./conditions.ts";
import type { Configurer } from "./config/configurer.ts";
import type {
  BlockTask,
  CopyOptions,
  Engine,
  EngineHint,
  EngineOutcome,
  MayOpen,
  Observation,
  ObserveOptions,
  TailRange,
  PromotionDetails,
} from "./engine.ts";

export interface TaskContext extends PromotionDetails {
  deadline: Deadline;
  /** Aborted by a fence, even after the task has returned. During a copy, `cancelCopy` aborts it too. */
  signal: AbortSignal;
}

export interface SyncTask extends TaskContext {
  /** Whether a newer sync set has been requested, or a fence has begun. */
  isSuperseded: () => boolean;
}

export interface CopyTask extends TaskContext, CopyOptions {
  upstream: Endpoint;
}

export interface TakeTailOptions {
  /** The standby's own position; null if it is unknown. */
  own: Position | null;
  until: LogPoint;
  fetch: (range: TailRange) => Promise<Buffer>;
}

/** The open transactions of clients, and the jobs inside the server. The agent's own are excluded. */
export interface OpenTransactions {
  list: () => Promise<Transaction[]>;
  /** Lists the sessions that are committing, or are queued behind another commit. */
  committing?: () => Promise<number[]>;
  /** Terminates the session, without waiting for it to end. */
  terminate: (session: number) => Promise<void>;
}

/**
 * Work that a probe found to be due. No probe waits for it. If it must not overlap with tasks, it has to join the task
 * queue itself.
 */
export interface BackgroundWork {
  start: () => unknown;
  /** The consequence of a failure, for the log. */
  risk: string;
}

type PassThroughMethod =
  | "endpoint"
  | "sessions"
  | "observe"
  | "fence"
  | "probeUpstream"
  | "tryLogin"
  | "keepLog"
  | "expectDegrade"
  | "readTail"
  | "readProfile"
  | "check"
  | "close";

export interface Driver extends Pick<Engine, PassThroughMethod> {
  // These run one at a time, in the order in which they were requested.
  start(task: TaskContext): Promise<void>;
  restart(task: TaskContext): Promise<void>;
  adopt(task: TaskContext): Promise<void>;
  promote(task: TaskContext, timeline: number, mayOpen: MayOpen): Promise<void>;
  follow(task: TaskContext, upstream: Endpoint): Promise<void>;
  freeze(task: TaskContext): Promise<void>;
  /**
   * Fetches and replays the end of a dead primary's log, which this replica lacks. Returns the number of bytes fetched.
   */
  takeTail(task: TaskContext, tail: TakeTailOptions): Promise<number>;
  /** `end` is the server's position before the rebuild. Returns a description of the method used, for the operator. */
  rebuild(task: CopyTask, log: { fork: LogPoint; end: Position | null }): Promise<string>;
  provision(task: CopyTask): Promise<string>;

  // These run concurrently with other tasks.
  sync(task: SyncTask, set: SyncSet): Promise<void>;
  prepareStop(task: TaskContext, stop: SwitchStopOptions): Promise<void>;
  withTransactions<T>(deadline: Deadline, use: (open: OpenTransactions) => Promise<T>): Promise<T>;
  awaitOldProcesses(deadline: Deadline): Promise<EngineOutcome>;
  blockSessions(task: BlockTask): Promise<EngineOutcome>;
  unblockSessions(deadlineMs: number): Promise<void>;

  /** Also runs concurrently with other tasks. */
  readonly configurer: Configurer;

  /**
   * Yields the work that is due after this observation. The supervisor starts each item before it asks for the next, so
   * its `isIdle` already reflects the earlier items.
   */
  backgroundWork(observation: Observation, options: ObserveOptions): Iterable<BackgroundWork>;
  readonly clients: Pick<ClientWatch, "groups">;
  readonly conditions: Pick<ConditionMonitor<unknown, unknown, unknown>, "observe">;

  /** Whether the probe has a connection to the server. */
  readonly isConnected: boolean;
  /**
   * Returns a function that reports whether the server's main process has exited, or null if there is nothing to wait
   * for.
   */
  watchProcess(): (() => boolean) | null;
  /** Returns the code of a client library error, and whether the error came from the server. */
  classify(error: unknown): { code: string | number; isFromServer: boolean };
}

export interface Supervision extends Pick<Engine, "observe" | "sync" | "follow" | "freeze"> {
  /** Whether the engine is not closed, and no task, fence or wait for old processes is running. */
  readonly isIdle: boolean;
  readonly isFencing: boolean;
  readonly isClosed: boolean;
  /** When the last task ended, by `performance.now()`. */
  readonly lastTaskEndMs: number;
  /** Aborted by the next fence. */
  readonly nextFence: AbortSignal;
  /** Queues a task that the driver itself initiates. Never rejects. */
  run(deadlineMs: number, work: (task: TaskContext) => Promise<void>): Promise<EngineOutcome>;
  hint(hint: EngineHint): void;
  /**
   * Called when the connection to the server is lost. Emits the hint `server-lost` at once, and again if the server's
   * process then exits.
   */
  connectionLost(): void;
}
