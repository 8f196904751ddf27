/**
 * `rex agent rehearse-upgrade`: reports whether a major upgrade of this host's server would succeed, while the server
 * keeps running.
 */
import { existsSync } from "node:fs";
import { join, resolve } from "node:path";
import {
  FACTS_SQL,
  type LiveServerFacts,
  rehearse,
  type RehearsalResult,
} from "../../engine/postgres/upgrade/rehearsal.ts";
import { connectionTo } from "./postgres/facts.ts";
import { timeoutError } from "./changes.ts";
import { readConfigured } from "./config-files.ts";
import type { Host } from "./host.ts";
import type { SetupOptions } from "./server.ts";
import { findServer } from "./setup.ts";
import { getSoftware } from "./software.ts";
import { SetupError } from "../../os/file-changes.ts";
import { formatTasks } from "./tasks.ts";

const QUERY_TIMEOUT_MS = 10_000;
const EXIT_SIGNALS = ["SIGINT", "SIGTERM", "SIGHUP"] as const;

/** `to` is a major version, or the directory of that version's programs. */
export type RehearsalOptions = Pick<SetupOptions, "cluster" | "dataDirectory"> & { to: string };

/** The exit status is 0 if the upgrade succeeded on the copy, and 1 if it failed or could not be tried. */
export async function rehearseUpgrade(host: Host, options: RehearsalOptions, json: boolean): Promise<number> {
  const controller = new AbortController();
  const abort = (): void => controller.abort();
  for (const name of EXIT_SIGNALS) process.on(name, abort);
  try {
    const result = await tryUpgrade(host, options, controller.signal);
    const ok = result.failures.length === 0;
    host.write(
      `${json ? JSON.stringify({ ok, code: ok ? undefined : "upgrade-fails", ...result }) : render(result).join("\n")}\n`,
    );
    return ok ? 0 : 1;
  } catch (error) {
    const lines = error instanceof SetupError ? error.lines : [(error as Error).message];
    if (json) host.write(`${JSON.stringify({ ok: false, code: "not-rehearsed", error: lines })}\n`);
    else host.writeError(`${lines.join("\n")}\n`);
    return 1;
  } finally {
    for (const name of EXIT_SIGNALS) process.off(name, abort);
  }
}

async function tryUpgrade(
  host: Host,
  { to, ...options }: RehearsalOptions,
  signal: AbortSignal,
): Promise<RehearsalResult> {
  if (!host.isRoot) throw new SetupError(["this runs programs as the server's account: run it as root"]);
  const found = await findServer(host, options, readConfigured(host));
  if (found === null)
    throw new SetupError(["this host has no database server: run this command on the primary's host"]);
  const { server, facts } = found;
  const { title } = getSoftware(server);
  if (server.engine !== "postgres")
    throw new SetupError([
      `${title} is upgraded on a replica first, while the primary serves: that is its rehearsal. See docs/operate/upgrade-mysql.md`,
    ]);
  if (facts.hasTimedOut) throw timeoutError(server.name);
  if (facts.role === "down" || facts.queryError !== null)
    throw new SetupError([
      `${title} ${server.name} must run and let ${facts.account.name} in: ${facts.queryError ?? "it is down"}`,
    ]);
  const directories = /^\d+$/.test(to) ? [`/usr/lib/postgresql/${to}/bin`, `/usr/pgsql-${to}/bin`] : [resolve(to)];
  const newBin = directories.find((directory) => existsSync(join(directory, "pg_upgrade")));
  if (newBin === undefined)
    throw new SetupError([
      `there is no pg_upgrade in ${directories.join(" or ")}: install the new version, or name the directory of its programs`,
    ]);
  const [row] = await connectionTo(facts).queryOnce(FACTS_SQL, QUERY_TIMEOUT_MS);
  const { uid, gid, name, home } = facts.account;
  const account = { uid, gid, name, ...(home && { home }) };
  const live = { ...facts, binDirectory: server.binDirectory ?? "", account, facts: row as unknown as LiveServerFacts };
  const result = await rehearse(live, { newBin, signal, onStep: (what) => host.writeError(`${what}\n`) });
  if (facts.role === "replica")
    result.losses.push({ why: "This is a replica: only the primary knows all logical slots", lines: [] });
  return result;
}

function render({ from, to, failures, losses }: RehearsalResult): string[] {
  const upgrade = `The upgrade from PostgreSQL ${from} to ${to}`;
  return [
    failures.length === 0 ? `${upgrade} has succeeded on a copy of the schema.` : `${upgrade} would FAIL:`,
    ...formatTasks(failures),
    ...(losses.length === 0 ? [] : ["", "Prepare for this:", ...formatTasks(losses)]),
    "",
    `The server was not changed.${failures.length === 0 ? "" : " Fix this, and rehearse again."}`,
  ];
}
