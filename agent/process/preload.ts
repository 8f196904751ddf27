/** Must run before any other module of the agent is loaded: import this file first. */
import { config } from "zod";
import { raisePriority } from "../os/priority.ts";

/** When an agent restarts, its host is often at its busiest, and a lease may be running out. */
export const isAhead = raisePriority();

/** An agent reads few replies: compiling a parser for each schema would cost more than it saves. */
config({ jitless: true });
