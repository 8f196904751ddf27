/**
 * The interface between the agent's shell and its host. `agent/member/shell.ts` implements it for a real host, and
 * `test/sim/simulator/agent.ts` for a simulated one.
 */
import type { Clocks } from "../../domain/clocks.ts";
import type {
  Poll,
  PromiseRequest,
  PromiseTerms,
  Reply,
  Upstream,
  RebuildReport,
  ReachFinding,
  HostWatch,
} from "../../domain/messages.ts";
import type {
  FirewallRule,
  MemberDurable,
  MemberEvent,
  MemberLogEvent,
  MemberState,
  MemberStep,
  Task,
} from "../member/state.ts";
import type { ConfigPort } from "./config.ts";

/** How a task, or a request for the lease firewall, ended. */
export type TaskOutcome = Extract<MemberEvent, { kind: "finished" }>["outcome"];

/** The callbacks that an engine uses while it carries out a task. */
export interface TaskHooks {
  /** Called right before the server is made writable. A failed outcome forbids that. */
  mayOpen: (respond: (permission: TaskOutcome) => void) => void;
  /** Called right before the content of the data directory is replaced. A failed outcome forbids that. */
  mayReplace: (respond: (permission: TaskOutcome) => void) => void;
  /** Called when more of the data was copied, with the value of the command's result so far. */
  onProgress: (value: string) => void;
}

/** How long a reply is still accepted, even if the next poll has been sent. Spec: POLL-3 */
export const LATE_REPLY_TIMEOUT_MS = 5_000;

/**
 * Requests a promise from other members. `onPromise` is called for each that is given, and `onRefusal` for each that is
 * refused.
 */
export type AskPromises = (
  members: readonly string[],
  request: PromiseRequest,
  onPromise: (by: string, terms: PromiseTerms) => void,
  onRefusal: (by: string, refusal: string) => void,
) => void;

/** `code` is that of the coordinator's own refusal. */
export type OnPollEnd = (reply: Reply | null, isRefused?: boolean, code?: string) => void;

/** No function here calls its `then` synchronously. */
export interface ShellPorts {
  /** The member's state machine. The simulator substitutes faulty ones. */
  machine: {
    step: (state: MemberState, event: MemberEvent) => MemberStep;
    nextDeadlineMs: (state: MemberState, clocks: Clocks) => number | null;
  };
  clocks: () => Clocks;
  /** Calls `then` after `ms`, or somewhat later. The returned function cancels the timer. */
  after: (ms: number, then: () => void) => () => void;
  /** Calls `then` after all pending events have been delivered. */
  soon: (then: () => void) => void;

  /** Stores the durable state. With `fsync` it is on disk when this returns. Returns false if the write has failed. */
  store: (durable: MemberDurable, fsync: boolean) => boolean;
  /** Sends the member's present state to the guardian. */
  reportToGuardian: (state: MemberState) => void;

  /** False on a host that runs only a connector. Nothing is observed there. */
  hasServer: boolean;
  observe: (then: (view: Extract<MemberEvent, { kind: "observed" }>["view"]) => void) => void;
  /** Makes the engine carry out a task. */
  run: (task: Task, hooks: TaskHooks, then: (outcome: TaskOutcome) => void) => void;
  /** Cancels the copy that a task is making, which then fails. Does nothing if there is none. */
  cancelCopy: () => void;
  /** Makes the kernel apply the rule. A newer rule replaces one that is still queued. */
  setFirewall: (rule: FirewallRule, then: (outcome: TaskOutcome) => void) => void;

  /** What a poll reports besides the member's state. */
  describeHost: () => Pick<
    Poll,
    | "connector"
    | "peer"
    | "hostOrder"
    | "coordinatorsId"
    | "backup"
    | "jobs"
    | "agentKeys"
    | "streamTag"
    | "profile"
    | "processes"
    | "serverExit"
  > & {
    rebuild?: Omit<RebuildReport, "hasData"> | undefined;
    watch?: HostWatch | undefined;
  };
  /**
   * Sends a poll. If it has `unansweredMs` it goes to every known coordinator, and with `isAlone` also through peers.
   * `then` gets the first reply, or null after the timeout or an error. `isRefused` says that the error came as an HTTP
   * response. A later reply goes to `onLate`, if it arrives within `LATE_REPLY_TIMEOUT_MS` of sending.
   */
  poll: (poll: Poll, isAlone: boolean, then: OnPollEnd, onLate: (reply: Reply) => void) => void;
  /** Whether the connector is forwarding traffic under a route that expires unless a reply renews it. */
  letsClientsThrough: () => boolean;
  /** Nudges the agents of these hosts to poll at once. */
  nudge: (hosts: readonly string[]) => void;
  askPromises: AskPromises;

  /** Logs in to a member's server, which may be this host's own. Absent on a host that cannot do that. */
  reach?: ((server: Upstream, then: (finding: ReachFinding) => void) => void) | undefined;

  /** Absent on a host without a server. */
  config?: ConfigPort | undefined;

  onLogEvent: (event: MemberLogEvent) => void;
  /** An invariant is broken: the shell has stopped, and the server must be fenced. */
  onBroken: (error: unknown) => void;
}

/** The view of the shell that its parts (polls, observations, firewall requests) get. */
export interface ShellHandle {
  readonly state: MemberState;
  readonly isStopped: boolean;
  handle: (event: MemberEvent) => void;
}
