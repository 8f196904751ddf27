/** What a server that Patroni has managed needs, so that it does without. Spec: FOUND-14 */
import { join } from "node:path";
import { hasLeftFiles, PATRONI, patronisConfiguration } from "../../../os/managers.ts";
import { putBlock } from "../../../setup/blocks.ts";
import { SetupError, type Change, type Task } from "../../../setup/changes.ts";
import type { Host } from "../../../setup/host.ts";
import type { FoundServer, Inheritance } from "../../../setup/server.ts";
import { findPassword } from "../files/password-file.ts";
import { inheritedSlots, keepInheritedSlots } from "../replication/inherited-slots.ts";
import { isMemberSlot } from "../replication/slots.ts";
import { connectionTo } from "./facts.ts";

const QUESTION_MS = 10_000;

const LOOK_SQL = `SELECT current_setting('synchronous_standby_names') AS standby_names,
  (SELECT coalesce(json_agg(json_build_object('name', slot_name, 'type', slot_type) ORDER BY slot_name), '[]')
    FROM pg_replication_slots WHERE NOT temporary) AS slots`;

interface Slot {
  name: string;
  type: string;
}

export async function inherit(host: Host, found: FoundServer, isSynchronous: boolean): Promise<Inheritance> {
  const { server, facts } = found;
  const [row = {}] = await connectionTo(facts).askOnce(LOOK_SQL, QUESTION_MS);
  const names = String(row["standby_names"]);
  if (names !== "" && facts.role === "primary" && !isSynchronous) {
    throw new SetupError([
      `commits wait for the standbys '${names}', and the dataservice is asynchronous. Nothing was changed.`,
      "To keep commits synchronous, run `rex set durability sync 1`; with `degrade` they continue without a replica.",
      "Otherwise empty synchronous_standby_names. With Patroni, resume it, and turn synchronous_mode off.",
    ]);
  }
  if (!hasLeftFiles(PATRONI, server.dataDirectory)) return { changes: [], tasks: [], passwordFile: facts.passwordFile };
  // Patroni writes its own password file for one primary at a time, often in /tmp or /run.
  const passwordFile = join(facts.account.home ?? host.configuration, ".pgpass");
  const slots = slotsOf(host, found, row["slots"] as Slot[]);
  return { ...slots, changes: [...keepPassword(found, passwordFile), ...slots.changes], passwordFile };
}

function keepPassword({ facts }: FoundServer, path: string): Change[] {
  const { upstream, replicationUser, passwordFile, account } = facts;
  if (upstream === null || replicationUser === null || passwordFile === null) return [];
  const password = findPassword(passwordFile, { ...upstream, database: "replication", user: replicationUser.name });
  if (!password) return [];
  const line = [replicationUser.name, password].map((word) => word.replaceAll(/([\\:])/g, String.raw`\$1`)).join(":");
  const block = { title: "the login that Patroni has used", lines: [`*:*:*:${line}`], isSecret: true };
  return putBlock(path, { ...block, place: "last" }, { ...account, mode: 0o600 });
}

/** Patroni drops every slot that is neither a member's nor named in its configuration. So the others are its members'. */
function slotsOf(host: Host, { server, facts }: FoundServer, slots: Slot[]): { changes: Change[]; tasks: Task[] } {
  const configuration = patronisConfiguration(server.dataDirectory) as {
    postgresql?: { use_slots?: boolean };
    slots?: Record<string, unknown> | null;
    ignore_slots?: Partial<Slot>[] | null;
  };
  if (Object.keys(configuration).length === 0 || configuration.postgresql?.use_slots === false)
    return { changes: [], tasks: [] };
  const isPermanent = ({ name }: Slot): boolean => Object.hasOwn(configuration.slots ?? {}, name);
  const isIgnored = (slot: Slot): boolean =>
    (configuration.ignore_slots ?? []).some(
      ({ name = slot.name, type = slot.type }) => name === slot.name && type === slot.type,
    );
  const members = slots
    .filter((slot) => slot.type === "physical" && !isPermanent(slot) && !isIgnored(slot) && !isMemberSlot(slot.name))
    .map(({ name }) => name);
  const note: Change = {
    what: `have the agent drop Patroni's slots ${members.join(", ")}, once the members use its own`,
    details: [],
    apply: () => keepInheritedSlots(host.state, members),
  };
  const permanent = slots.filter(isPermanent).map(({ name }) => name);
  return {
    changes: members.length === 0 || members.join() === inheritedSlots(host.state).join() ? [] : [note],
    tasks: permanent.length === 0 ? [] : [permanentSlotsTask(permanent, facts.role === "primary")],
  };
}

function permanentSlotsTask(names: string[], isPrimary: boolean): Task {
  if (isPrimary) {
    const why = `Interrex does not carry Patroni's permanent slots (${names.join(", ")}) to the next primary: after a switch or a failover their consumers need new ones`;
    return { why, lines: [], isAdvice: true };
  }
  const why = "Nothing advances this replica's copies of Patroni's permanent slots, and they hold WAL back. Run here";
  return { why, lines: names.map((name) => `SELECT pg_drop_replication_slot('${name}');`) };
}
