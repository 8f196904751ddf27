/** Slots of members that are gone: what is let go, and what is said of it. */
import { mkdirSync, mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { pino } from "pino";
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { ServerConnection, type Row } from "../../../../../agent/engine/postgres/connection/connection.ts";
import { SlotKeeper, memberSlotName } from "../../../../../agent/engine/postgres/replication/slots.ts";

const MORE_THAN_ANY_DISK = 1e18;
/** No question here needs a replication connection, so none is opened. */
const NOWHERE = {
  host: "/nowhere",
  port: 1,
  user: "postgres",
  database: "postgres",
  passwordFile: null,
  applicationName: "",
};
let directory: string;

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), "interrex-slots-"));
  mkdirSync(join(directory, "pg_wal"));
});

afterEach(() => rmSync(directory, { recursive: true }));

/** What the keeper asks of a server with one slot, and what it says then. */
async function roundWith(
  slot: Row,
  {
    isAlone = false,
    from = null,
    unlimited = true,
    inRecovery = false,
  }: { isAlone?: boolean; from?: string | null; unlimited?: boolean; inRecovery?: boolean },
) {
  const asked: string[] = [];
  const row = {
    in_recovery: inRecovery,
    is_unlimited: unlimited,
    copies_slots: false,
    end_lsn: "0/2000000",
    slots: [slot],
  };
  let ended: () => void = () => {};
  const end = new Promise<void>((resolve) => {
    ended = resolve;
  });
  const keeper = new SlotKeeper({
    options: { dataDirectory: directory, memberSlots: true, log: pino({ level: "silent" }) },
    withServer: async (work) => {
      const query = async (sql: string) => {
        asked.push(sql);
        return asked.length === 1 ? [row] : [];
      };
      await work({ query, replication: new ServerConnection(NOWHERE) });
      ended();
    },
  });
  if (isAlone) {
    vi.spyOn(performance, "now").mockReturnValue(performance.now() + 60_000);
    keeper.watch();
    vi.restoreAllMocks();
  } else keeper.keep([{ member: "db-2", from }]);
  await end;
  return { asked: asked.slice(1), troubles: keeper.troubles };
}

const SLOT = { slot_name: "interrex_db_2", slot_type: "physical", active: false, restart_lsn: "0/1000000", held: 0 };

test("the replication slot of a member that is down is kept for as long as the disk has room", async () => {
  expect(await roundWith({ ...SLOT, held: 1 }, {})).toEqual({ asked: [], troubles: [] });
});

test("a slot that retains more WAL than the disk can spare is dropped and reported", async () => {
  const { asked, troubles } = await roundWith({ ...SLOT, held: MORE_THAN_ANY_DISK }, {});
  expect(asked).toEqual(["SELECT pg_drop_replication_slot('interrex_db_2')"]);
  expect(troubles).toMatchObject([{ code: "slot-let-go" }]);
});

test("a slot that retains too much WAL is also dropped while the coordinator is down", async () => {
  expect((await roundWith({ ...SLOT, held: 1 }, { isAlone: true })).asked).toEqual([]);
  const { asked, troubles } = await roundWith({ ...SLOT, held: MORE_THAN_ANY_DISK }, { isAlone: true });
  expect(asked).toEqual(["SELECT pg_drop_replication_slot('interrex_db_2')"]);
  expect(troubles).toMatchObject([{ code: "slot-let-go" }]);
});

test("if the operator has limited the WAL that slots may retain, the agent drops no slot itself, but reports one that has lost its WAL", async () => {
  expect(await roundWith({ ...SLOT, held: MORE_THAN_ANY_DISK }, { unlimited: false })).toEqual({
    asked: [],
    troubles: [],
  });
  const { troubles } = await roundWith({ ...SLOT, wal_status: "lost" }, { unlimited: false });
  expect(troubles).toMatchObject([{ code: "slot-let-go" }]);
});

test("a member's replication slot is advanced to the member's position, and never moved back", async () => {
  expect((await roundWith(SLOT, { from: "0/2000000" })).asked).toEqual([
    "SELECT pg_replication_slot_advance('interrex_db_2', '0/2000000')",
  ]);
  expect((await roundWith(SLOT, { from: "0/800000" })).asked).toEqual([]);
});

test("a backup's slot that retains WAL on a former primary is reported", async () => {
  const backup = { ...SLOT, slot_name: "backup", held: 700 * 1_048_576 };
  const { troubles } = await roundWith(backup, { inRecovery: true });
  expect(troubles).toEqual([
    {
      code: "slot-holds-log",
      detail: "physical slot backup holds back 700 MiB of WAL",
      names: ["backup"],
    },
  ]);
});

test("each member gets its own valid replication slot name, and a simple member name such as db-1 gives interrex_db_1", () => {
  const longest = `db1.${"a".repeat(59)}`;
  const names = ["db-1", "db1.example.com", "db1-example-com", "db1-example.com", longest, `${longest.slice(0, -1)}b`];
  const slots = names.map(memberSlotName);
  expect(slots[0]).toBe("interrex_db_1");
  expect(slots[2]).toBe("interrex_db1_example_com");
  expect(new Set(slots).size).toBe(names.length);
  expect(slots.filter((slot) => !/^[a-z0-9_]{1,63}$/.test(slot))).toEqual([]);
});
