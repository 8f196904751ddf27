/** What the agent's shell needs of its host: real in `agent/member/shell.ts`, simulated in `test/sim/simulator/agent.ts`. */
import type { RebuildReport } from "../../domain/auto-rebuild.ts";
import type { Clocks } from "../../domain/clocks.ts";
import type { Poll, PromiseRequest, Reply, Upstream } from "../../domain/messages.ts";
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
import type { HostWatch } from "../../domain/watch.ts";

/** How a task, or a request for the lease firewall, ended. */
export type Outcome = Extract<MemberEvent, { kind: "finished" }>["outcome"];

/** What an engine asks and reports while it carries out a task. */
export interface During {
  /** Asked right before a server is opened; can refuse that. */
  mayOpen: (answer: (may: Outcome) => void) => void;
  /** Asked right before other data takes the place of the server's; can refuse that. */
  mayReplace: (answer: (may: Outcome) => void) => void;
  /** Called when more of the data was copied, with the value of the command's result so far. */
  onProgress: (value: string) => void;
}

/** How long a reply is waited for, although the next poll has been sent. Spec: POLL-3 */
export const LATE_REPLY_TIMEOUT_MS = 5_000;

/** Asks other members for a promise. `onPromise` is called for each that is given, and `onRefusal` for each that is refused. */
export type AskPromises = (
  of: readonly string[],
  request: PromiseRequest,
  onPromise: (by: string, extraMs?: number) => void,
  onRefusal: (by: string, refusal: string) => void,
) => void;

/** No function here calls its `then` before it has returned. */
export interface ShellPorts {
  /** The member's state machine. The simulator puts faulty ones in its place. */
  machine: {
    step: (state: MemberState, event: MemberEvent) => MemberStep;
    nextDeadlineMs: (state: MemberState, clocks: Clocks) => number | null;
  };
  clocks: () => Clocks;
  /** Calls `then` after so many milliseconds, or somewhat later. The function that it returns cancels that. */
  after: (ms: number, then: () => void) => () => void;
  /** Calls `then` when all events up to now have been handed in. */
  soon: (then: () => void) => void;

  /** Stores the durable state, with `fsync` before it returns; false if that has failed. */
  keep: (durable: MemberDurable, fsync: boolean) => boolean;
  /** Tells the guardian the member's present state. */
  guard: (state: MemberState) => void;

  /** False on a host that carries only a connector: then nothing is observed. */
  hasServer: boolean;
  observe: (then: (view: Extract<MemberEvent, { kind: "observed" }>["view"]) => void) => void;
  /** Makes the engine carry out a task. */
  run: (task: Task, during: During, then: (outcome: Outcome) => void) => void;
  /** Ends the copy that a task is making. That task then fails. Does nothing if there is none. */
  cancelCopy: () => void;
  /** Makes the kernel apply the rule. A newer rule replaces one that waits. */
  setFirewall: (rule: FirewallRule, then: (outcome: Outcome) => void) => void;

  /** What a poll reports besides the member's state. */
  aboutHost: () => Pick<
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
   * Sends a poll: with `unansweredMs` to every known coordinator, and with `isAlone` also through peers. The first reply counts;
   * null means that none came in time. One that still comes within `LATE_REPLY_TIMEOUT_MS` of sending goes to `onLate`.
   */
  poll: (poll: Poll, isAlone: boolean, then: (reply: Reply | null) => void, onLate: (reply: Reply) => void) => void;
  /** Whether connectors let clients through under a proof, which only a reply can renew. */
  letsClientsThrough: () => boolean;
  /** Nudges the agents of these hosts to poll at once. */
  nudge: (hosts: readonly string[]) => void;
  askPromises: AskPromises;

  /** Connects to another member's server, and says whether anything answers there. Absent on a host that cannot. */
  reach?: ((server: Upstream, then: (isReached: boolean, isUnresolved?: boolean) => void) => void) | undefined;

  /** Absent on a host without a server. */
  config?: ConfigPort | undefined;

  onLogEvent: (reason: MemberLogEvent) => void;
  /** An invariant is broken: the shell has stopped, and the server must be fenced. */
  onBroken: (error: unknown) => void;
}

/** What the parts of the shell know of the whole agent. */
export interface Member {
  readonly state: MemberState;
  readonly isStopped: boolean;
  handle: (event: MemberEvent) => void;
}
