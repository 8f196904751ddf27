/**
 * Cleans up replication slots and synchronous standbys so that a PostgreSQL server runs without its agent, and verifies
 * that a replica still streams. Spec: FOUND-12
 */
import { join } from "node:path";
import { parseSyncStandbyCount } from "#shared/domain/standby-names.ts";
import { Deadline } from "../../../os/deadline.ts";
import { hasLeftFiles, PATRONI } from "../../../os/managers.ts";
import { until } from "../../../os/wait.ts";
import { putBlock } from "../../../os/file-blocks.ts";
import type { Host } from "../host.ts";
import type { FoundServer, ServerFacts } from "../server.ts";
import { getErrorCode, ServerConnection, type Row } from "../../../engine/postgres/connection/connection.ts";
import { parseConninfo } from "../../../engine/postgres/connection/conninfo-params.ts";
import { buildTls } from "../../../engine/postgres/connection/tls.ts";
import { configuredConninfo } from "../../../engine/postgres/files/configuration.ts";
import { memberSlotName } from "../../../engine/postgres/replication/slots.ts";
import { connectionTo } from "./facts.ts";
import { SetupError, type Change, hostPath } from "../../../os/file-changes.ts";
import { NOT_REPLICATING } from "../tasks.ts";

const QUERY_TIMEOUT_MS = 15_000;
const POLL_INTERVAL_MS = 100;
const STREAM_TIMEOUT_MS = 30_000;
/**
 * How long to wait for the synchronous standbys after a reload. It is short because commits are blocked meanwhile, and
 * the WAL senders only have to reload their settings.
 */
const STANDBYS_TIMEOUT_MS = 1_500;
const NOT_ADMITTED = "28000";
const NO_SUCH_SLOT = "42704";

/** Only inactive slots are dropped here. An active slot is dropped by its replica when that host's agent is removed. */
const FROM_IDLE_SLOTS = String.raw`FROM pg_replication_slots WHERE slot_name LIKE 'interrex\_%' AND slot_type = 'physical' AND NOT active`;

const STANDBYS_SQL = `SELECT current_setting('synchronous_standby_names') AS names,
  (SELECT count(*) FROM pg_stat_replication WHERE sync_state IN ('sync', 'quorum'))::int AS present`;
const STREAM_SQL = "SELECT slot_name FROM pg_stat_wal_receiver WHERE status = 'streaming'";

function query(facts: ServerFacts, sql: string): Promise<Row[]> {
  return connectionTo(facts).queryOnce(sql, QUERY_TIMEOUT_MS);
}

/**
 * Plans the return to plain replication. Apply the changes only after the agent has exited and the server's original
 * settings are restored.
 */
export async function restorePlainStreaming(host: Host, found: FoundServer, member: string): Promise<Change[]> {
  const { facts } = found;
  if (facts.role === "down" || facts.queryError !== null) return [];
  const idle = (await query(facts, `SELECT slot_name ${FROM_IDLE_SLOTS}`)).map(({ slot_name }) => String(slot_name));
  const slots: Change = {
    what: `drop the replication slots that would fill the disk without the agent${idle.length > 0 ? `: ${idle.join(", ")}` : ""}`,
    details: [],
    apply: async () => void (await query(facts, `SELECT pg_drop_replication_slot(slot_name) ${FROM_IDLE_SLOTS}`)),
  };
  if (facts.role === "primary")
    return [
      slots,
      { what: "see that commits wait for no absent standby", details: [], apply: () => unblockCommits(host, found) },
    ];
  if (facts.upstream === null) return [slots];
  const isStreaming = (await query(facts, STREAM_SQL)).length > 0;
  const apply = async (): Promise<void> => {
    // A removed member's stream lasts only until it logs in again.
    const isRefused = (await queryUpstream(host, found, "IDENTIFY_SYSTEM").catch(getErrorCode)) === NOT_ADMITTED;
    if (isRefused || !isStreaming) host.writeError(NOT_REPLICATING);
    else await waitForStreamingWithoutSlot(facts, memberSlotName(member));
    await dropOwnSlot(host, found, memberSlotName(member));
  };
  const what = `${isStreaming ? "see that it streams without" : "give up"} the slot ${memberSlotName(member)}, and drop that on the primary`;
  return [slots, { what, details: [], apply }];
}

/**
 * Makes sure that commits do not wait for absent standbys. The operator's own `synchronous_standby_names` applies
 * again, but may not match the replicas, which now connect under their member names. If too few match, the setting is
 * emptied with a warning.
 */
async function unblockCommits(host: Host, found: FoundServer): Promise<void> {
  const { facts } = found;
  await query(facts, "SELECT pg_reload_conf()");
  let names = "";
  const hasEnoughStandbys = async (): Promise<boolean> => {
    const [row = {}] = await query(facts, STANDBYS_SQL);
    names = String(row["names"]);
    return Number(row["present"]) >= parseSyncStandbyCount(names);
  };
  const [own = {}] = await query(
    facts,
    "SELECT setting, sourcefile FROM pg_file_settings WHERE name = 'synchronous_standby_names' ORDER BY seqno DESC LIMIT 1",
  );
  const isReloadedAndUnblocked = async () => (await hasEnoughStandbys()) && names === (own["setting"] ?? names);
  if (await until({ everyMs: POLL_INTERVAL_MS, deadline: new Deadline(STANDBYS_TIMEOUT_MS) }, isReloadedAndUnblocked))
    return;
  const before = names;
  await emptyStandbyNames(host, found, String(own["sourcefile"]));
  await query(facts, "SELECT pg_reload_conf()");
  if (!(await until({ everyMs: POLL_INTERVAL_MS, deadline: new Deadline(QUERY_TIMEOUT_MS) }, hasEnoughStandbys)))
    throw new SetupError([
      `commits wait for the standbys '${names}', which do not stream: empty synchronous_standby_names`,
    ]);
  host.writeError(
    `WARNING: synchronous_standby_names was '${before}', and too few of these stream. It is empty now.\n`,
  );
}

/**
 * Empties `synchronous_standby_names`, normally with ALTER SYSTEM. If Patroni set it in postgresql.conf, that file is
 * changed instead. Patroni rewrites the file when it returns, whereas ALTER SYSTEM would override Patroni permanently.
 */
async function emptyStandbyNames(host: Host, { server, facts }: FoundServer, source: string): Promise<void> {
  const line = "synchronous_standby_names = ''";
  const path = facts.configFile ?? join(server.dataDirectory, "postgresql.conf");
  const isSetByPatroni = source === path && hasLeftFiles(PATRONI, hostPath(host, server.dataDirectory));
  if (!isSetByPatroni) return void (await query(facts, `ALTER SYSTEM SET ${line}`));
  const block = { title: "until Patroni names its standbys again", lines: [line], place: "last" } as const;
  for (const change of putBlock(hostPath(host, path), block)) await change.apply();
}

async function waitForStreamingWithoutSlot(facts: ServerFacts, slot: string): Promise<void> {
  const isStreaming = async () => (await query(facts, STREAM_SQL)).some(({ slot_name }) => slot_name !== slot);
  if (!(await until({ everyMs: POLL_INTERVAL_MS, deadline: new Deadline(STREAM_TIMEOUT_MS) }, isStreaming)))
    throw new SetupError(["the server has not begun to stream again: its log says why"]);
}

/**
 * Drops this replica's slot on the primary. A failure is only a warning, because an unreachable primary must not
 * prevent the removal.
 */
async function dropOwnSlot(host: Host, found: FoundServer, slot: string): Promise<void> {
  try {
    await queryUpstream(host, found, `DROP_REPLICATION_SLOT ${slot} WAIT`);
  } catch (error) {
    if (getErrorCode(error) === NO_SUCH_SLOT) return;
    host.writeError(
      `WARNING: ${found.facts.upstream?.host} may still hold WAL for this server (${(error as Error).message}). Unless an agent runs there, run on that server: SELECT pg_drop_replication_slot('${slot}')\n`,
    );
  }
}

async function queryUpstream(host: Host, { server, facts }: FoundServer, command: string): Promise<void> {
  const { upstream, replicationUser, passwordFile, account } = facts;
  if (upstream === null) return;
  const params = parseConninfo(configuredConninfo(hostPath(host, server.dataDirectory)) ?? "");
  const login = { user: replicationUser?.name ?? account.name, passwordFile, tls: buildTls(params, account.home) };
  const target = { database: "replication", replication: "true", applicationName: "rex agent remove" } as const;
  await new ServerConnection({ ...upstream, ...login, ...target }).queryOnce(command, QUERY_TIMEOUT_MS);
}
