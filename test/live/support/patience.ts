/** Runs before each file of live tests, whose hosts all share the processors and the disk of one busy machine. */
import { WritingClients } from "../../../harness/clients.ts";
import { Stage } from "../../../harness/stage.ts";

/**
 * After the default times a switch is undone, the second best replica is elected, or a tail is given up. These waits end with
 * their event, so longer ones slow no healthy run.
 */
export const PATIENT = { collectMs: 3_000, salvageMs: 10_000 };

/** For a primary whose agent is restarted, where no test waits for the end of a lease. */
export const LONG_LEASE = { ttlMs: 20_000 };

Stage.settings = PATIENT;
// Several still arrive within the shortest switch.
WritingClients.connectEveryMs = 50;
