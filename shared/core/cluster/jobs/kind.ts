/** The interface that each kind of job implements for the coordinator. */
import type { Poll } from "../../../domain/messages.ts";
import type { StepContext } from "../state/context.ts";

export interface JobHandler {
  /** Records what a poll reports about this kind of job. */
  recordPoll: (ctx: StepContext, poll: Poll) => void;
  /** Called in every step: ends a job that cannot or must not continue, and begins one that is due. */
  advance?: (ctx: StepContext) => void;
  /**
   * Returns the id of the job that the reply to this poll tells the agent to run. The agent ends a job that the reply
   * does not name.
   */
  order: (ctx: StepContext, poll: Poll) => string | undefined;
}
