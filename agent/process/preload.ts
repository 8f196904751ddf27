/** Must run before any other module of the agent is loaded: import this file first. */
import { config } from "zod";
import { raisePriority } from "../os/priority.ts";

/** The priority is raised first, because a restarting agent often finds its host busy and its lease about to expire. */
export const hasRaisedPriority = raisePriority();

/** An agent parses few replies, so zod's compilation of a parser for each schema would cost more than it saves. */
config({ jitless: true });
