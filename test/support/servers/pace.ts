/**
 * Runs before each file of tests on real servers, and slows down new connections, because all hosts share one machine's
 * CPUs.
 */
import { WritingClients } from "../harness/clients.ts";

// At this rate, several connections still arrive during the shortest switch.
WritingClients.connectEveryMs = 50;
