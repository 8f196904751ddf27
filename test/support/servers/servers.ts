/**
 * Which PostgreSQL a test on real servers runs: the newest that is installed, and for some tests the oldest too; or, where the
 * environment names one, that one alone (`test/support/harness/binaries.ts`).
 */
import { allPostgres, findPostgres, namedPostgres, type InstalledPostgres } from "../harness/binaries.ts";

export type TestedServer = InstalledPostgres;

/** The server that nearly every test runs on. */
export const server: TestedServer = findPostgres();

/** Whether the environment names it. */
export const isNamed = namedPostgres() !== null;

/** Another version where one is installed, else the same. */
export const oldest: TestedServer = allPostgres().at(-1) ?? server;

/** What parses a server's WAL is tried on two versions. */
export const servers: TestedServer[] = oldest.major === server.major ? [server] : [server, oldest];

/** For tests that `npm run test:versions` repeats on the other versions. */
export const newestOnly: TestedServer[] = [server];
