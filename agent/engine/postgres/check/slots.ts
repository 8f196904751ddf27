/**
 * Checks that there is room for the members' replication slots and their WAL, and warns about other slots that retain
 * WAL or would not survive a failover.
 */
import { statfsSync } from "node:fs";
import { join } from "node:path";
import { withSubject, failing, type Requirement, type CheckFinding, warning, passing } from "../../requirements.ts";
import { CLONE_COMMAND } from "../rebuild/clone-command.ts";
import { isMemberSlot } from "../replication/slots.ts";
import type { CheckedServer, SlotFacts } from "./facts.ts";
import { setWithReload, setWithRestart } from "./remedies.ts";
import { FIRST_TO_SYNCHRONISE_SLOTS } from "./slot-copies.ts";

const MIB = 1_048_576;
/** An inactive slot is reported once it retains at least this much WAL. */
const INACTIVE_SLOT_WARNING_MIB = 256;
/**
 * The least free space on the WAL disk that passes the check. It is room for only a few segments, and the server stops
 * once it has filled them.
 */
const MIN_FREE_MIB = 128;

export const SLOT_REQUIREMENTS: Requirement<CheckedServer>[] = [
  {
    code: "max-replication-slots",
    line: "max_replication_slots",
    must: "there is a replication slot for each other member, and one for a copy",
    sameAs: ["slot-refused"],
    evaluate({ settings, slots, among, options: { memberSlots, cloneCommand = CLONE_COMMAND } }) {
      const maxSlots = Number(settings["max_replication_slots"]);
      const needed = memberSlots === true ? (among?.others.length ?? 0) : 0;
      const foreign = slots.filter(({ name }) => !isMemberSlot(name)).length;
      const found = `${maxSlots}, of which ${foreign} are in use by others than members`;
      const remedy = setWithRestart("max_replication_slots", String(foreign + needed + 5));
      if (maxSlots <= foreign && cloneCommand === CLONE_COMMAND)
        return failing(`${found}, so pg_basebackup cannot copy this server: it needs a temporary slot`, remedy);
      const harm = `the members need ${needed}: WAL that a replica lacks may be gone when it comes back`;
      return maxSlots >= foreign + needed ? passing(found) : warning(`${found}, and ${harm}`, remedy);
    },
  },
  {
    code: "slot-in-use",
    line: "slot *",
    must: `a slot that is no member's has its WAL, and is in use or keeps less than ${INACTIVE_SLOT_WARNING_MIB} MiB`,
    evaluate: ({ slots }) =>
      slots.flatMap(({ name, isActive, heldBytes, walStatus }) => {
        if (isMemberSlot(name)) return [];
        const [drop, held] = [`SELECT pg_drop_replication_slot('${name}');`, Math.round((heldBytes ?? 0) / MIB)];
        if (walStatus === "lost")
          return withSubject(name, warning("the WAL that it needs is gone: its consumer must start again", drop));
        const found = `nobody uses it, and it keeps ${held} MiB of WAL on this disk`;
        return isActive || held < INACTIVE_SLOT_WARNING_MIB
          ? []
          : withSubject(name, warning(found, `if it is no longer needed: ${drop}`));
      }),
  },
  {
    code: "logical-slot",
    line: "logical slot *",
    must: "each logical slot is a failover slot",
    evaluate: ({ slots, major }) =>
      slots.flatMap((slot) => (slot.isLogical ? withSubject(slot.name, checkLogicalSlot(slot, major)) : [])),
  },
  {
    code: "room-for-wal",
    line: "room for WAL",
    must: "the disk of `pg_wal` has room for `max_wal_size`",
    sameAs: ["disk-low", "disk-full"],
    evaluate({ settings: { max_wal_size: maxWalMib }, options }) {
      const directory = join(options.dataDirectory, "pg_wal");
      const { bavail, bsize } = statfsSync(directory);
      const freeMib = Math.floor((bavail * bsize) / MIB);
      const [found, remedy] = [`${freeMib} MiB are free under ${directory}`, "free some space on that disk"];
      if (freeMib < MIN_FREE_MIB) return failing(`${found}: the server stops when it is full`, remedy);
      if (freeMib >= Number(maxWalMib)) return passing(found);
      return warning(`${found}, and max_wal_size lets it grow by ${maxWalMib}`, remedy);
    },
  },
  {
    code: "wal-kept",
    line: "WAL for a replica that was away",
    must: "slots or `wal_keep_size` keep the WAL that a replica needs after it was away",
    // If `max_slot_wal_keep_size` sets no limit, the agent drops a member's slot before the disk fills up.
    evaluate({ settings: { max_slot_wal_keep_size: slotMib, wal_keep_size: keptMib }, options }) {
      if (options.memberSlots === true)
        return passing(
          slotMib === "-1" ? "its slot keeps it while there is room" : `its slot keeps up to ${slotMib} MiB`,
        );
      if (Number(keptMib) > 0) return passing(`wal_keep_size keeps ${keptMib} MiB`);
      const found = "nothing keeps it: after minutes without its primary a replica must be rebuilt";
      return warning(found, `${setWithReload("wal_keep_size", "1GB")} Or member_slots = "on"`);
    },
  },
];

function checkLogicalSlot({ survivesFailover }: SlotFacts, major: number): CheckFinding {
  if (major < FIRST_TO_SYNCHRONISE_SLOTS) {
    const found = `it does not survive a failover on PostgreSQL ${major}: the next primary has none`;
    return warning(found, "have its consumer copy its tables again after a failover, or upgrade to 17");
  }
  if (survivesFailover === true) return passing("its replicas are to keep a copy of it");
  return warning(
    "PostgreSQL does not copy it to the replicas: the next primary has none",
    "on the subscriber: ALTER SUBSCRIPTION ... DISABLE; ALTER SUBSCRIPTION ... SET (failover = true); ALTER SUBSCRIPTION ... ENABLE",
  );
}
