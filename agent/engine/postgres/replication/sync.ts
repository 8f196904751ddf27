/**
 * Sets the standbys that a commit waits for, and makes sure that the change is in effect.
 *
 * A new `synchronous_standby_names` reaches the server's processes one by one, and each of them matters:
 *
 * - A backend waits only after the checkpointer has set the shared flag that synchronous standbys are defined.
 * - A WAL sender releases waiting backends according to the names that it has read, which may still be the old ones.
 *
 * So the reload is followed by two more, which prove that every process was signalled (see `freeze`), and by a
 * CHECKPOINT, before which the checkpointer rereads its settings. Then each WAL sender must show by its `sync_priority`
 * that it has read the new names. If only the number of required standbys changes, the priority shows nothing. In that
 * case the streams are terminated, and reconnect at once with the new settings.
 *
 * A hung WAL sender reads no settings, so it is terminated and not waited for. If it ever runs again, it exits before
 * it can accept an acknowledgement for WAL that it had not yet sent. Spec: SYNC-3
 */
import type { SyncSet } from "#shared/domain/messages.ts";
import { configuredSetting, writeSetting } from "../files/configuration.ts";
import type { Row } from "../connection/connection.ts";
import { Deadline } from "../../../os/deadline.ts";
import { Refusal, waitFor } from "../../refusal.ts";
import { reloadAndWait } from "./follow.ts";

const POLL_EVERY_MS = 5;
/** A WAL sender that has not read its settings after this time counts as hung. */
const SENDER_TIMEOUT_MS = 2_000;
export const STANDBY_NAMES = "synchronous_standby_names";

export interface SyncContext {
  dataDirectory: string;
  deadline: Deadline;
  /** Runs SQL on a connection that nothing else uses in the meantime. */
  query: (sql: string) => Promise<Row[]>;
  /** Whether a newer sync set has been requested. */
  isSuperseded: () => boolean;
}

/** Fails with `superseded`, `not-in-time`, or an error from the server. Spec: SYNC-3 */
export async function applySyncSet(context: SyncContext, set: SyncSet): Promise<void> {
  const { dataDirectory, query } = context;
  const before = configuredSetting(dataDirectory, STANDBY_NAMES) ?? "";
  const value = renderStandbyNames(set);
  assertNotSuperseded(context);
  writeSetting(dataDirectory, { name: STANDBY_NAMES, value });
  await untilShown(context, value);
  for (let round = 0; round < 2; round += 1)
    await reloadAndWait(query, (condition) => wait(context, "the reload", condition));
  assertNotSuperseded(context);
  await query("CHECKPOINT");
  const isSameStandbys = parseStandbyNames(before).join() === parseStandbyNames(value).join();
  if (before !== value && isSameStandbys) await query(terminateStreamsSql(set.members));
  await untilSendersAgree(context, new Set(set.k === 0 ? [] : set.members));
}

/**
 * Returns the value for `synchronous_standby_names`, which is empty if commits wait for no standby. Names are quoted
 * because host names may contain hyphens.
 */
export function renderStandbyNames({ k, members }: Pick<SyncSet, "k" | "members">): string {
  if (k === 0 || members.length === 0) return "";
  const names = [...members].toSorted().map((name) => `"${name.replaceAll('"', '""')}"`);
  return `ANY ${k} (${names.join(", ")})`;
}

/** Terminates only the members' streams. Others, such as base backups and logical consumers, continue. */
function terminateStreamsSql(members: readonly string[]): string {
  const names = members.map((name) => `'${name.replaceAll("'", "''")}'`);
  return `SELECT pg_terminate_backend(pid) FROM pg_stat_replication WHERE application_name IN (${names.join(", ")})`;
}

function parseStandbyNames(value: string): string[] {
  return [...value.matchAll(/"((?:[^"]|"")*)"/g)].map((match) => match[1] ?? "").toSorted();
}

async function untilShown(context: SyncContext, value: string): Promise<void> {
  await context.query("SELECT pg_reload_conf()");
  const shown = async () => (await context.query(`SELECT current_setting('${STANDBY_NAMES}') AS value`))[0]?.["value"];
  await wait(context, `${STANDBY_NAMES} to take effect`, async () => (await shown()) === value);
}

/**
 * Waits until every WAL sender has read the new setting, and terminates those that do not in time. A sender's
 * `sync_priority` is above 0 exactly if its standby is named in the setting that it has read.
 */
async function untilSendersAgree(context: SyncContext, members: Set<string>): Promise<void> {
  const timeout = new Deadline(SENDER_TIMEOUT_MS);
  await wait(context, "the walsenders to read their settings", async () => {
    const rows = await context.query(
      "SELECT pid, application_name AS name, sync_priority AS priority FROM pg_stat_replication",
    );
    const stale = rows.filter(({ name, priority }) => Number(priority) > 0 !== members.has(String(name)));
    if (stale.length === 0) return true;
    if (!timeout.isExpired) return false;
    const pids = stale.map(({ pid }) => Number(pid)).join(", ");
    await context.query(`SELECT pg_terminate_backend(pid) FROM pg_stat_replication WHERE pid IN (${pids})`);
    return true;
  });
}

async function wait(context: SyncContext, description: string, condition: () => Promise<boolean>): Promise<void> {
  await waitFor(
    description,
    { everyMs: POLL_EVERY_MS, deadline: context.deadline },
    async () => (await condition()) || assertNotSuperseded(context),
  );
}

function assertNotSuperseded({ isSuperseded }: SyncContext): void {
  if (isSuperseded()) throw new Refusal("superseded", "a newer set of standbys is wanted");
}
