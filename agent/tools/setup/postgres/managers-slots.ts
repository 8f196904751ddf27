/** Decides what happens to the replication slots that Patroni or repmgr has left on a server. Spec: FOUND-14 */
import { mkdirSync } from "node:fs";
import { readPatroniConfiguration } from "../../../os/managers.ts";
import type { Host } from "../host.ts";
import type { FoundServer } from "../server.ts";
import { readInheritedSlots, writeInheritedSlots } from "../../../engine/postgres/replication/inherited-slots.ts";
import { isMemberSlot } from "../../../engine/postgres/replication/slots.ts";
import { connectionTo } from "./facts.ts";
import type { Change } from "../../../os/file-changes.ts";
import type { Task } from "../tasks.ts";

const QUERY_TIMEOUT_MS = 10_000;

/** Failover slots are excluded, because the server itself maintains their copies. */
const SLOTS_SQL = `SELECT coalesce(json_agg(json_build_object('name', slot_name, 'type', slot_type, 'database', database,
    'plugin', plugin, 'isActive', active) ORDER BY slot_name), '[]') AS slots
  FROM pg_replication_slots s
  WHERE NOT temporary AND NOT coalesce((to_jsonb(s) ->> 'synced')::bool OR (to_jsonb(s) ->> 'failover')::bool, false)`;

export interface Slot {
  name: string;
  type: string;
  database: string | null;
  plugin: string | null;
  isActive: boolean;
}

interface PatroniSlotConfig {
  postgresql?: { use_slots?: boolean | number | string } | null;
  ignore_slots?: Partial<Slot>[] | null;
  [key: string]: unknown;
}

/**
 * The keys under which Patroni's configuration lists its permanent slots. Patroni reads the first that is not empty.
 */
const PERMANENT_KEYS = ["permanent_replication_slots", "permanent_slots", "slots"];
const MAX_SLOT_NAME = 63;

/**
 * Classifies the slots that the former manager has left. In the result, `members` are those that it created for its
 * cluster's members, and `others` those that it kept or ignored for other consumers. `patroni` is Patroni's dynamic
 * configuration, or empty.
 *
 * An active slot counts as a member's only if it is named after one. If a member streams through a slot with another
 * name, that member's agent drops the slot. Spec: FOUND-14
 */
export function classifySlots(
  all: readonly Slot[],
  patroni: PatroniSlotConfig,
  memberNames: readonly string[],
): { members: string[]; others: string[] } {
  const slots = all.filter(({ name }) => !isMemberSlot(name));
  const usesSlots =
    Object.keys(patroni).length > 0 && /^(?:on|true|yes|1)$/i.test(String(patroni.postgresql?.use_slots ?? true));
  const permanent =
    PERMANENT_KEYS.map((key) => Object.keys(patroni[key] ?? {})).find((names) => names.length > 0) ?? [];
  const isIgnored = (slot: Slot): boolean =>
    (patroni.ignore_slots ?? []).some((entry) =>
      (["name", "type", "database", "plugin"] as const).every((key) => !entry[key] || entry[key] === slot[key]),
    );
  const named = new Set(memberNames.map((name) => name.replaceAll(/[.-]/g, "_").slice(0, MAX_SLOT_NAME)));
  // An idle slot that Patroni's configuration does not mention must be one that it created for a member, because
  // Patroni drops all other such slots.
  const isPatroniSlot = (slot: Slot): boolean =>
    named.has(slot.name) || (!slot.isActive && !permanent.includes(slot.name) && !isIgnored(slot));
  const isRepmgrSlot = ({ name, isActive }: Slot): boolean => !isActive && /^repmgr_slot_\d+$/.test(name);
  const isForMember = (slot: Slot) =>
    slot.type === "physical" && (isRepmgrSlot(slot) || (usesSlots && isPatroniSlot(slot)));
  const isForOtherConsumer = (slot: Slot) =>
    usesSlots && !isForMember(slot) && (permanent.includes(slot.name) || isIgnored(slot));
  return {
    members: slots.filter(isForMember).map(({ name }) => name),
    others: slots.filter(isForOtherConsumer).map(({ name }) => name),
  };
}

export async function planSlots(
  host: Host,
  { server, facts }: FoundServer,
  memberNames: readonly string[],
): Promise<{ changes: Change[]; tasks: Task[] }> {
  const [row = {}] = await connectionTo(facts).queryOnce(SLOTS_SQL, QUERY_TIMEOUT_MS);
  const { members, others } = classifySlots(
    row["slots"] as Slot[],
    readPatroniConfiguration(server.dataDirectory),
    memberNames,
  );
  const recordSlots: Change = {
    what: `have the agent drop the former manager's slots ${members.join(", ")}, once the members use its own`,
    details: [],
    apply: () => {
      // The state directory may not exist yet, because the agent may never have run.
      mkdirSync(host.state, { recursive: true, mode: 0o700 });
      writeInheritedSlots(host.state, members);
    },
  };
  return {
    changes: members.length === 0 || members.join() === readInheritedSlots(host.state).join() ? [] : [recordSlots],
    tasks: others.length === 0 ? [] : [otherSlotsTask(others, facts.role === "primary")],
  };
}

function otherSlotsTask(names: string[], isPrimary: boolean): Task {
  if (isPrimary) {
    const why = `Interrex does not carry Patroni's permanent or ignored slots (${names.join(", ")}) to the next primary: after a switch or a failover their consumers need new ones`;
    return { why, lines: [], isAdvice: true };
  }
  const why =
    "Nothing advances this replica's copies of Patroni's permanent or ignored slots, and they hold WAL back. Unless a consumer uses them on this server, run here";
  return { why, lines: names.map((name) => `SELECT pg_drop_replication_slot('${name}');`) };
}
