/** Whether there is room for the members' replication slots, and what becomes of all others. */
import { statfsSync } from "node:fs";
import { join } from "node:path";
import type { EngineCheck, Surroundings } from "../../engine.ts";
import { failing, warning, well } from "../../check-result.ts";
import type { PostgresOptions } from "../options.ts";
import { CLONE_COMMAND } from "../rebuild/clone-command.ts";
import { isMemberSlot } from "../replication/slots.ts";
import type { ServerFacts, Slot } from "./facts.ts";
import { settingAtStart, setting } from "./remedies.ts";

const MIB = 1_048_576;
/** An unused slot is reported when it holds back at least this much. */
const MUCH_BYTES = 256 * MIB;
const FIRST_TO_SYNCHRONISE_SLOTS = 17;

export function slotChecks(facts: ServerFacts, options: PostgresOptions, among: Surroundings | null): EngineCheck[] {
  return [
    checkRoom(facts, options, among),
    ...facts.slots.filter(({ name }) => !isMemberSlot(name)).flatMap((slot) => checkHeld(slot)),
    ...facts.slots.filter(({ isLogical }) => isLogical).flatMap((slot) => checkLogical(slot, facts)),
  ];
}

function checkRoom(
  { settings, slots }: ServerFacts,
  { memberSlots, cloneCommand = CLONE_COMMAND }: PostgresOptions,
  among: Surroundings | null,
): EngineCheck {
  const name = "max_replication_slots";
  const room = Number(settings[name]);
  const needed = memberSlots === true ? (among?.others.length ?? 0) : 0;
  const foreign = slots.filter(({ name: slot }) => !isMemberSlot(slot)).length;
  const found = `${room}, of which ${foreign} are in use by others than members`;
  const remedy = settingAtStart(name, String(foreign + needed + 5));
  if (room <= foreign && cloneCommand === CLONE_COMMAND)
    return failing(name, `${found}, so pg_basebackup cannot copy this server: it needs a temporary slot`, remedy);
  if (room >= foreign + needed) return well(name, found);
  return warning(
    name,
    `${found}, and the members need ${needed}: WAL that a replica lacks may be gone when it comes back`,
    remedy,
  );
}

function checkHeld({ name, isActive, heldBytes, walStatus }: Slot): EngineCheck[] {
  const drop = `SELECT pg_drop_replication_slot('${name}');`;
  if (walStatus === "lost") {
    return [warning(`slot ${name}`, "the WAL that it needs is gone: its consumer must start again", drop)];
  }
  if (isActive || (heldBytes ?? 0) < MUCH_BYTES) return [];
  const held = Math.round((heldBytes ?? 0) / MIB);
  return [
    warning(`slot ${name}`, `nobody uses it, and it keeps ${held} MiB of WAL on this disk`, `if nobody will: ${drop}`),
  ];
}

function checkLogical({ name, survivesFailover }: Slot, { major }: ServerFacts): EngineCheck[] {
  const what = `logical slot ${name}`;
  if (major < FIRST_TO_SYNCHRONISE_SLOTS) {
    const found = `it does not survive a failover on PostgreSQL ${major}: the next primary has none`;
    return [warning(what, found, "have its consumer copy its tables again after a failover, or upgrade to 17")];
  }
  if (survivesFailover === true) return [well(what, "its replicas are to keep a copy of it")];
  const found = "it is not copied to the replicas: the next primary has none";
  const remedy =
    "on the subscriber: ALTER SUBSCRIPTION ... DISABLE; ALTER SUBSCRIPTION ... SET (failover = true); ALTER SUBSCRIPTION ... ENABLE";
  return [warning(what, found, remedy)];
}

/** A few segments. The server stops when they are written. */
const FEWEST_MIB = 128;

export function roomChecks({ settings }: ServerFacts, { dataDirectory, memberSlots }: PostgresOptions): EngineCheck[] {
  const directory = join(dataDirectory, "pg_wal");
  const { bavail, bsize } = statfsSync(directory);
  const freeMib = Math.floor((bavail * bsize) / MIB);
  const [grownMib, slotsMib, keptMib] = ["max_wal_size", "max_slot_wal_keep_size", "wal_keep_size"].map((name) =>
    Number(settings[name]),
  ) as [number, number, number];
  return [
    checkFree(directory, { freeMib, grownMib }),
    checkKept({ isBySlots: memberSlots === true, slotsMib, keptMib }),
  ];
}

function checkFree(directory: string, { freeMib, grownMib }: { freeMib: number; grownMib: number }): EngineCheck {
  const name = "room for WAL";
  const found = `${freeMib} MiB are free under ${directory}`;
  if (freeMib < FEWEST_MIB)
    return failing(name, `${found}: the server stops when it is full`, "free some space on that disk");
  if (freeMib >= grownMib) return well(name, found);
  return warning(name, `${found}, and max_wal_size lets it grow by ${grownMib}`, "free some space on that disk");
}

/**
 * The log that a replica needs after it was away. Where nothing limits its slot, the agent drops the slot before the
 * disk is full.
 */
function checkKept({
  isBySlots,
  slotsMib,
  keptMib,
}: {
  isBySlots: boolean;
  slotsMib: number;
  keptMib: number;
}): EngineCheck {
  const name = "WAL for a replica that was away";
  if (isBySlots)
    return well(
      name,
      slotsMib === -1 ? "its slot keeps it while there is room" : `its slot keeps up to ${slotsMib} MiB`,
    );
  if (keptMib > 0) return well(name, `wal_keep_size keeps ${keptMib} MiB`);
  const found = "nothing keeps it: after minutes without its primary a replica must be rebuilt";
  return warning(name, found, `${setting("wal_keep_size", "1GB")} Or member_slots = "on"`);
}
