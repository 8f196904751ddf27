/** Ends a PostgreSQL server as a crash would. */
import { serverProcesses } from "../../../agent/os/processes.ts";
import { tryFindPostmaster } from "../../../agent/engine/postgres/host/postmaster.ts";
import { killAll } from "../../../agent/engine/postgres/server/fence.ts";

export function killServer(dataDirectory: string): void {
  killAll(serverProcesses(dataDirectory), tryFindPostmaster(dataDirectory)?.pid ?? null);
}
