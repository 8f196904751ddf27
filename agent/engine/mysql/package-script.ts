/**
 * Lets an update of Debian's or Ubuntu's MySQL package end. Its script starts the server with an `--init-file` that
 * alters the package's own account and ends with SHUTDOWN, and waits for the server to exit. A member refuses the
 * change, as it refuses every local write. The server then skips the rest of the file, and would run forever.
 *
 * The change is not let through, because it would get a GTID, and the member would count as diverged. Spec: SERVICE-4
 */
import { once } from "node:events";
import { readFile } from "node:fs/promises";
import { connect } from "node:net";
import { resolve } from "node:path";
import { readProcessTitle, signal, tryFindServerProcess } from "../../os/processes.ts";
import { listListeningSockets } from "../../os/sockets.ts";
import type { BinlogOptions } from "../binlog/options.ts";

const TIMEOUT_MS = 1_000;

/** Stops a server that has skipped the SHUTDOWN at the end of its init file. Leaves every other server alone. */
export async function finishInitFile({ dataDirectory, log }: BinlogOptions): Promise<void> {
  const pid = tryFindServerProcess(dataDirectory);
  const file = pid === null ? undefined : /--init[-_]file[= ](\S+)/.exec(readProcessTitle(pid))?.[1];
  if (pid === null || file === undefined) return;
  const statements = await readFile(resolve(dataDirectory, file), "latin1").catch(() => "");
  if (!/(?:^|[;\n])\s*SHUTDOWN;?$/i.test(statements.trimEnd())) return;
  // The server listens before it runs the file, but greets only afterwards. The X plugin does not depend on that.
  const sockets = listListeningSockets(pid).filter((path) => !path.includes("mysqlx"));
  if (!(await Promise.all(sockets.map(greets))).includes(true)) return;
  log.info({ pid, file }, "stopping a server whose init file, such as a package's, ended before its SHUTDOWN");
  signal(pid, "SIGTERM");
}

async function greets(path: string): Promise<boolean> {
  const socket = connect(path);
  const greeting = once(socket, "data", { signal: AbortSignal.timeout(TIMEOUT_MS) });
  return greeting.then(Boolean, () => false).finally(() => socket.destroy());
}
