/** Prepares a server that another failover manager has managed to run without that manager. Spec: FOUND-14 */
import { dirname, join } from "node:path";
import { parseSyncStandbyCount } from "#shared/domain/standby-names.ts";
import type { HostView } from "#shared/protocol/hosts.ts";
import { findManagerConfigurations, hasLeftFiles, PATRONI } from "../../../os/managers.ts";
import { putBlock } from "../../../os/file-blocks.ts";
import type { Host } from "../host.ts";
import type { FoundServer, Inheritance } from "../server.ts";
import { findPassword } from "../../../engine/postgres/files/password-file.ts";
import { connectionTo } from "./facts.ts";
import { planSlots } from "./managers-slots.ts";
import { SetupError, type Change, hostPath } from "../../../os/file-changes.ts";
import type { Task } from "../tasks.ts";

const QUERY_TIMEOUT_MS = 10_000;

export async function inherit(host: Host, found: FoundServer, view: HostView): Promise<Inheritance> {
  const { server, facts } = found;
  const [row = {}] = await connectionTo(facts).queryOnce("SHOW synchronous_standby_names", QUERY_TIMEOUT_MS);
  const names = String(row["synchronous_standby_names"]);
  if (names !== "" && facts.role === "primary" && view.durability !== "sync") {
    throw new SetupError([
      `commits wait for the standbys '${names}', and the dataservice is asynchronous. Nothing was changed.`,
      `To keep commits synchronous, run \`rex set durability sync ${parseSyncStandbyCount(names)}\`; with \`degrade\` they continue without a replica.`,
      "Otherwise run `ALTER SYSTEM SET synchronous_standby_names = ''` and `SELECT pg_reload_conf()`. With Patroni, resume it and turn synchronous_mode off instead.",
    ]);
  }
  const role = await inheritRole(host, found, view);
  if (!hasLeftFiles(PATRONI, server.dataDirectory)) return { ...role, passwordFile: facts.passwordFile };
  // Patroni's own password file covers only the current primary and is often in /tmp or /run, so the password is copied
  // to ~/.pgpass.
  const passwordFile = join(facts.account.home ?? host.configuration, ".pgpass");
  return { ...role, changes: [...keepPassword(found, passwordFile), ...role.changes], passwordFile };
}

export async function inheritRole(
  host: Host,
  found: FoundServer,
  view: HostView,
): Promise<Omit<Inheritance, "passwordFile">> {
  const promotion = promotionTasks(host, found, view);
  const { changes, tasks } = await planSlots(
    host,
    found,
    view.members.map(({ member }) => member),
  );
  return { changes, tasks: [...promotion, ...tasks] };
}

/**
 * Checks whether the former manager was configured never to promote this server, whereas Interrex would promote it. If
 * so, throws a SetupError on a replica, and returns advice on the primary. Also returns advice if Patroni's
 * configuration cannot be found.
 */
function promotionTasks(host: Host, { server: { dataDirectory }, facts }: FoundServer, view: HostView): Task[] {
  if (view.isNeverPrimary === true) return [];
  const command = `rex member set ${view.host} never-primary on`;
  const files = findManagerConfigurations(dataDirectory, hostPath(host, dirname(host.configuration)));
  for (const { path, text } of files) {
    const setting = neverPromotedBy(text);
    if (setting === null) continue;
    const why = `${setting} in ${path} keeps this server from being promoted, and Interrex would promote it`;
    // The primary cannot be set to never-primary, so it only gets advice.
    if (facts.role === "primary")
      return [{ why: `${why}. While it is a replica, run`, lines: [command], isAdvice: true }];
    throw new SetupError([
      `${why}. Nothing was changed.`,
      `Run \`${command}\`, or take that setting out of the file. Then run this command again.`,
    ]);
  }
  if (files.length > 0 || !hasLeftFiles(PATRONI, dataDirectory)) return [];
  const why = "Patroni's configuration file was not found. If it has the tag nofailover, run";
  return [{ why, lines: [command], isAdvice: true }];
}

function keepPassword({ facts }: FoundServer, path: string): Change[] {
  const { upstream, replicationUser, passwordFile, account } = facts;
  if (upstream === null || replicationUser === null || passwordFile === null) return [];
  const password = findPassword(passwordFile, { ...upstream, database: "replication", user: replicationUser.name });
  if (!password) return [];
  const line = [replicationUser.name, password].map((field) => field.replaceAll(/([\\:])/g, String.raw`\$1`)).join(":");
  const block = { title: "the login that Patroni has used", lines: [`*:*:*:${line}`], isSecret: true };
  return putBlock(path, { ...block, place: "last" }, { ...account, mode: 0o600 });
}

/**
 * Returns the setting that tells Patroni or repmgr never to promote this server, or null if there is none.
 * `text` is the manager's file on this host: YAML or JSON, or repmgr.conf.
 * Spec: FOUND-14
 */
export function neverPromotedBy(text: string): string | null {
  const code = text.replaceAll(/(?:^|\s)#.*/gm, "");
  const last = (pattern: RegExp): string | undefined => [...code.matchAll(pattern)].at(-1)?.[1];
  const nofailover = last(/\bnofailover["']?[ \t]*:[ \t]*([^\s,}]+)/g);
  // `nofailover` takes precedence over the priority. Patroni treats every non-empty string as true, even "false" in
  // quotes.
  if (nofailover !== undefined && !/^(?:null|~)$/i.test(nofailover))
    return /^(?:false|no|off|0|""|'')$/i.test(nofailover) ? null : "Patroni's tag nofailover";
  if (Number(last(/\bfailover_priority["']?[ \t]*:[ \t]*["']?(-?\d+)/g)) <= 0) return "Patroni's tag failover_priority";
  return Number(last(/^[ \t]*priority[ \t]*=[ \t]*'?(\d+)/gm)) === 0 ? "repmgr's priority" : null;
}
