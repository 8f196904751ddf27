/**
 * Selects the PostgreSQL that a test on real servers runs: the newest installed one, and for some tests also the
 * oldest. If the environment names one, only that one is used (see `test/support/harness/binaries.ts`).
 */
import { allPostgres, findPostgres, namedPostgres, type InstalledPostgres } from "../harness/binaries.ts";

export type TestedServer = InstalledPostgres;

/** The server that nearly every test runs on. */
export const server: TestedServer = findPostgres();

/** Whether the environment names the server. */
export const isNamed = namedPostgres() !== null;

/** The oldest installed version. It is the same as `server` if there is no other. */
export const oldest: TestedServer = allPostgres().at(-1) ?? server;

/** Code that parses a server's WAL is tested on two versions. */
export const servers: TestedServer[] = oldest.major === server.major ? [server] : [server, oldest];

/** For tests that `npm run test:versions` repeats on the other versions. */
export const newestOnly: TestedServer[] = [server];
