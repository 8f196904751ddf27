/** What a kind of job supplies to the coordinator. */
import type { Poll } from "../../../domain/messages.ts";
import type { StepContext } from "../context.ts";

export interface Kind {
  /** Takes in what a poll says of it. */
  take: (ctx: StepContext, poll: Poll) => void;
  /** Called in every step: ends a job that cannot or must not continue, and begins one that is due. */
  advance?: (ctx: StepContext) => void;
  /** The id for the reply to this poll. A reply without it ends the job. */
  order: (ctx: StepContext, poll: Poll) => string | undefined;
}
