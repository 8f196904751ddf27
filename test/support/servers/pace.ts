/** Runs before each file of live tests, whose hosts all share the processors of one machine. */
import { WritingClients } from "../harness/clients.ts";

// Several still arrive within the shortest switch.
WritingClients.connectEveryMs = 50;
