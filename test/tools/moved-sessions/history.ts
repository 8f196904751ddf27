/** What an engine supplies to the comparison. A history is a list of steps, which are plain data. */
import type { RealMember } from "../../support/harness/postgres.ts";
import type { Stage } from "../../support/harness/stage.ts";
import type { Random } from "../../sim/simulator/random.ts";
import type { Rig } from "./rig.ts";

/** What a client sees of one step. `error` is a code. `lost`: the connection has ended. */
export type Answer = { value: string } | { error: string } | { lost: string };

/** One course of a history, in a session of its own. */
export interface Run<Step> {
  /** A step may be one of another session, which is connected directly. */
  take(step: Step): Promise<Answer>;
  /** As the server has last told the client. No move is tried then. */
  readonly isInTransaction: boolean;
  /** Ends the session, and undoes what the history has changed in the server. */
  end: () => Promise<void>;
}

export interface Subject<Step = unknown> {
  server: RealMember;
  rig: Rig;
  /** Any sublist of a history must be one too, although its steps may fail. */
  generate(random: Random): Step[];
  /** Like `generate`, but with what may make a snapshot slow or fail. */
  generateWorkload(random: Random): Step[];
  /** They read everything that the session can read. None depends on the success of another, and there is no move between them. */
  probes(history: Step[]): Step[];
  open(port: number, history: Step[]): Promise<Run<Step>>;
  /** Whether the manual lists this error as one that a move may cause. Any other error counts as a difference. */
  isListed(step: Step, error: string): boolean;
  show(step: Step): string;
  /** The server ends with the stage. */
  close(): Promise<void>;
}

export type StartSubject = (stage: Stage) => Promise<Subject>;
