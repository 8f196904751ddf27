/**
 * Synchronous replication: which standbys a commit waits for.
 *
 * A new `synchronous_standby_names` reaches the processes of a running server one by one, and each of them counts:
 *
 * - a backend waits only when the checkpointer, and no other process, has set the flag that standbys are defined;
 * - a walsender releases waiting backends by the names that it has read itself, which may still be the old ones.
 *
 * So after the reload, and two more that prove that the first has reached every process of the server (see `freeze`), a
 * checkpoint is requested: the checkpointer reads its settings before it begins one. And each walsender must show, by
 * the priority that it computes itself, that it has read the new names. Where the same standbys are named and only
 * their number changes, the priority shows nothing. Then their streams are terminated, and come back at once with the
 * new settings.
 *
 * A walsender that hangs reads nothing, so it is terminated and not waited for. If it ever runs again, it exits before
 * it can take an acknowledgement for WAL that it had not sent yet.
 */
import type { SyncSet } from "#shared/domain/messages.ts";
import { configuredSetting, writeSetting } from "../files/configuration.ts";
import type { Row } from "../connection/connection.ts";
import { Deadline } from "../../../os/deadline.ts";
import { Refusal, waitFor } from "../../refusal.ts";
import { untilReloaded } from "./follow.ts";

const POLL_EVERY_MS = 5;
/** A walsender that has not read its settings after this time hangs. */
const SENDER_TIMEOUT_MS = 2_000;
export const STANDBY_NAMES = "synchronous_standby_names";

export interface SyncContext {
  dataDirectory: string;
  deadline: Deadline;
  /** Asks over a connection that is used for nothing else meanwhile. */
  ask: (sql: string) => Promise<Row[]>;
  /** Whether a newer set has been requested. */
  isSuperseded: () => boolean;
}

/** Fails with `superseded`, `not-in-time`, and what the server refuses. Spec: SYNC-3 */
export async function applySyncSet(context: SyncContext, set: SyncSet): Promise<void> {
  const { dataDirectory, ask } = context;
  const before = configuredSetting(dataDirectory, STANDBY_NAMES) ?? "";
  const value = renderStandbyNames(set);
  goOn(context);
  writeSetting(dataDirectory, { name: STANDBY_NAMES, value });
  await untilShown(context, value);
  for (let round = 0; round < 2; round += 1) await untilReloaded(ask, (isSo) => wait(context, "the reload", isSo));
  goOn(context);
  await ask("CHECKPOINT");
  const isSameStandbys = namesIn(before).join() === namesIn(value).join();
  if (before !== value && isSameStandbys) await ask(endStreamsSql(set.members));
  await untilSendersAgree(context, new Set(set.k === 0 ? [] : set.members));
}

/**
 * The setting's value. Names are quoted, because those of hosts may contain hyphens. Empty: commits wait for no
 * standby.
 */
export function renderStandbyNames({ k, members }: Pick<SyncSet, "k" | "members">): string {
  if (k === 0 || members.length === 0) return "";
  const names = [...members].toSorted().map((name) => `"${name.replaceAll('"', '""')}"`);
  return `ANY ${k} (${names.join(", ")})`;
}

/** Other streams, such as base backups and logical consumers, continue. */
function endStreamsSql(members: readonly string[]): string {
  const names = members.map((name) => `'${name.replaceAll("'", "''")}'`);
  return `SELECT pg_terminate_backend(pid) FROM pg_stat_replication WHERE application_name IN (${names.join(", ")})`;
}

function namesIn(value: string): string[] {
  return [...value.matchAll(/"((?:[^"]|"")*)"/g)].map((match) => match[1] ?? "").toSorted();
}

async function untilShown(context: SyncContext, value: string): Promise<void> {
  await context.ask("SELECT pg_reload_conf()");
  const shown = async () => (await context.ask(`SELECT current_setting('${STANDBY_NAMES}') AS value`))[0]?.["value"];
  await wait(context, `${STANDBY_NAMES} to take effect`, async () => (await shown()) === value);
}

/** The priority of a walsender is above 0 exactly if commits wait for its standby. */
async function untilSendersAgree(context: SyncContext, members: Set<string>): Promise<void> {
  const timeout = new Deadline(SENDER_TIMEOUT_MS);
  await wait(context, "the walsenders to read their settings", async () => {
    const rows = await context.ask(
      "SELECT pid, application_name AS name, sync_priority AS priority FROM pg_stat_replication",
    );
    const stale = rows.filter(({ name, priority }) => Number(priority) > 0 !== members.has(String(name)));
    if (stale.length === 0) return true;
    if (!timeout.isOver) return false;
    const pids = stale.map(({ pid }) => Number(pid)).join(", ");
    await context.ask(`SELECT pg_terminate_backend(pid) FROM pg_stat_replication WHERE pid IN (${pids})`);
    return true;
  });
}

async function wait(context: SyncContext, awaited: string, isSo: () => Promise<boolean>): Promise<void> {
  await waitFor(
    awaited,
    { everyMs: POLL_EVERY_MS, deadline: context.deadline },
    async () => (await isSo()) || goOn(context),
  );
}

function goOn({ isSuperseded }: SyncContext): void {
  if (isSuperseded()) throw new Refusal("superseded", "a newer set of standbys is wanted");
}
