import {
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmdirSync,
  rmSync,
  statSync,
  unlinkSync,
  writeFileSync,
} from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setImmediate } from "node:timers/promises";
import { afterEach, beforeEach, expect, test } from "vitest";
import { freshDurable, type MemberDurable } from "#shared/core/member/state.ts";
import type { Position } from "#shared/domain/position.ts";
import { StateFile, StateFileError } from "../../../../agent/member/state/state-file.ts";

let directory: string;
beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), "interrex-state-"));
});
afterEach(() => rmSync(directory, { recursive: true, force: true }));

const LEASE = {
  epoch: 3,
  ttlMs: 5_000,
  base: { monoMs: 1, bootMs: 2, wallMs: 3 },
  bootId: "boot",
  hasLeaseDoor: false,
};

function durable(patch: Partial<MemberDurable> = {}): MemberDurable {
  return { ...freshDurable({ dataservice: "alpha", host: "db1" }, "incarnation"), ...patch };
}

test("a missing state file is read as null", () => {
  expect(new StateFile(directory).read()).toBeNull();
});

test("the written state is read back, including the lease", () => {
  const file = new StateFile(directory);
  const kept = durable({ epochSeen: 3, opSeen: 9, attempted: 3, lease: LEASE, frozenOp: 7, version: 12, mac: "m" });
  file.write(kept, true);
  expect(new StateFile(directory).read()).toEqual(kept);
});

// Spec: RECOVER-2
test("an older state file without ownEpoch and isDamaged is read with the last attempted epoch as ownEpoch, and as undamaged", () => {
  const file = new StateFile(directory);
  file.write(durable({ epochSeen: 4, attempted: 4, ownEpoch: 0, isDamaged: true }), true);
  expect(file.read()).toMatchObject({ ownEpoch: 0, isDamaged: true });
  const path = join(directory, "state.json");
  const { ownEpoch: _, isDamaged: __, ...older } = JSON.parse(readFileSync(path, "utf8")) as MemberDurable;
  writeFileSync(path, JSON.stringify(older));
  expect(file.read()).toMatchObject({ attempted: 4, ownEpoch: 4, isDamaged: false });
});

// Spec: ONE-2
test("the state file keeps the installation number of a standby coordinator that has taken over", () => {
  const installation = { number: 2 ** 51, mac: "signed" };
  new StateFile(directory).write(
    { ...freshDurable({ dataservice: "alpha", host: "db1" }, "first"), installation },
    true,
  );
  expect(new StateFile(directory).read()?.installation).toEqual(installation);
});

test("the state file is written in the format that the previous release reads, and one of format 1 is read", () => {
  const [file, path] = [new StateFile(directory), join(directory, "state.json")];
  file.write(durable({ wroteOutsideReign: true }), true);
  const {
    wroteOutsideReign,
    installation: _,
    ...rest
  } = JSON.parse(readFileSync(path, "utf8")) as Record<string, unknown>;
  expect([rest["format"], wroteOutsideReign]).toEqual([5, true]);
  writeFileSync(path, JSON.stringify({ ...rest, format: 1 }));
  expect(file.read()).toEqual(durable());
});

// Spec: ID-5
test("a state write without fsync stores the new lease, but leaves state.json and its attempted epoch unchanged", () => {
  const file = new StateFile(directory);
  file.write(durable({ version: 1 }), true);
  const before = readFileSync(join(directory, "state.json"), "utf8");
  file.write(durable({ version: 2, mac: "m2", attempted: 3, epochSeen: 3, opened: 3, lease: LEASE }), false);
  expect(readFileSync(join(directory, "state.json"), "utf8")).toBe(before);
  // What the disk says was opened is never more than what it says was attempted.
  expect(file.read()).toMatchObject({ version: 2, mac: "m2", attempted: 0, opened: 0, lease: LEASE });
  file.write(durable({ attempted: 3, epochSeen: 3, opened: 3 }), true);
  expect(file.read()).toMatchObject({ attempted: 3, opened: 3 });
});

/** The same lease, `n` polls later. */
function extended(n: number): MemberDurable {
  const base = { monoMs: 1 + n, bootMs: 2 + n, wallMs: 3 + n };
  return durable({ version: n, attempted: 3, epochSeen: 3, lease: { ...LEASE, base } });
}

// Spec: ID-5
test("of several lease extensions the newest is written, in the background", async () => {
  const file = new StateFile(directory);
  file.write(extended(0), true);
  for (const n of [1, 2, 3]) file.write(extended(n), false);
  expect(file.read()).toEqual(extended(0));
  await file.flush();
  expect(file.read()).toEqual(extended(3));
  expect(readdirSync(directory).toSorted()).toEqual([
    "lease.json",
    ...Array.from({ length: 8 }, (_, index) => `reserve.${index}`),
    "state.json",
  ]);
});

// Spec: ID-5
test("a lease extension that is still being written never overwrites a later state", async () => {
  const file = new StateFile(directory);
  file.write(extended(0), true);
  const over = durable({ version: 9, attempted: 3, epochSeen: 3, released: 3, lease: null });
  for (let turns = 0; turns < 20; turns += 1) {
    file.write(extended(turns + 1), false);
    // The write in the background has got further each time.
    for (let turn = 0; turn < turns; turn += 1) await setImmediate();
    file.write(over, true);
    expect(file.read()).toEqual(over);
    await file.flush();
    expect(file.read()).toEqual(over);
    file.write(extended(0), true);
  }
});

test("the lease file is read back correctly after a shorter record has overwritten a longer one", async () => {
  const file = new StateFile(directory);
  file.write({ ...extended(0), mac: "m".repeat(100) }, true);
  file.write(extended(1), false);
  await file.flush();
  expect(file.read()).toEqual(extended(1));
});

test("a lease extension that cannot be written is reported, and the next one is tried", async () => {
  const failures: string[] = [];
  const file = new StateFile(directory, ({ message }) => failures.push(message));
  file.write(extended(0), true);
  const path = join(directory, "lease.json");
  unlinkSync(path);
  mkdirSync(path);
  file.write(extended(1), false);
  await file.flush();
  expect(failures).toEqual([expect.stringContaining("lease.json cannot be written (EISDIR)")]);
  rmdirSync(path);
  file.write(extended(2), false);
  await file.flush();
  expect(file.read()).toEqual(extended(2));
});

// Spec: ID-5
test("a missing or torn lease file loses the lease, and nothing else", () => {
  const file = new StateFile(directory);
  file.write(durable({ epochSeen: 5, lease: LEASE }), true);
  unlinkSync(join(directory, "lease.json"));
  expect(file.read()).toMatchObject({ epochSeen: 5, lease: null });
  writeFileSync(join(directory, "lease.json"), '{"format":1,"ver');
  expect(file.read()).toMatchObject({ epochSeen: 5, lease: null });
});

// Spec: ID-14
test("the agent reads back the later of the log positions in state.json and lease.json, but ignores a position from before a rebuild", async () => {
  const at = (lsn: string): Position => ({ engine: "postgres", systemId: "7", timeline: 1, lsn, history: [] });
  const file = new StateFile(directory);
  file.write(durable({ furthest: at("0/3000128") }), true);
  file.write(durable({ furthest: at("0/3000A28") }), false);
  await file.flush();
  expect(file.read()?.furthest).toEqual(at("0/3000A28"));
  const lease = readFileSync(join(directory, "lease.json"));
  file.write(durable({ furthest: at("0/3000B28") }), true);
  writeFileSync(join(directory, "lease.json"), lease);
  expect(file.read()?.furthest).toEqual(at("0/3000B28"));
  // Rebuilt, and dead before the other file was written.
  file.write(durable({ incarnation: "again", furthest: null }), true);
  writeFileSync(join(directory, "lease.json"), lease);
  expect(file.read()?.furthest).toBe(null);
});

// Spec: ID-3
test("a damaged state file is refused with its path", () => {
  const path = join(directory, "state.json");
  writeFileSync(path, '{"format":1}');
  expect(() => new StateFile(directory).read()).toThrow(StateFileError);
  expect(() => new StateFile(directory).read()).toThrow(path);
});

test("the state is readable by its owner only", () => {
  new StateFile(directory).write(durable(), true);
  expect(statSync(join(directory, "state.json")).mode & 0o077).toBe(0);
});

test("a missing state directory is reported with the remedy", () => {
  const file = new StateFile(join(directory, "gone"));
  expect(() => file.write(durable(), true)).toThrow(/cannot be written \(ENOENT\): make its directory writable/);
});

// Spec: ALONE-8, ALONE-9
test.each<[Partial<MemberDurable>]>([
  [{ waived: undefined, localReigns: undefined }],
  [{ waived: ["db2"] }],
  [
    {
      promise: {
        holder: "db2",
        epoch: 1,
        bindsMs: 9,
        base: LEASE.base,
        bootId: "boot",
        long: { asker: "m", firmMs: 7 },
      },
    },
  ],
  [{ unawaited: ["db2"] }],
  [{ journal: [{ id: 1, wallMs: 2, event: { kind: "server-started" } }] }],
  [{ members: ["db1", "db2"] }],
])("a state with %j is read back as it was stored", (patch) => {
  new StateFile(directory).write(durable(patch), true);
  expect(new StateFile(directory).read()).toEqual(durable(patch));
});

// Spec: ALONE-11
test("the stored list of members is ignored if an earlier release of the agent, which does not update the list, has run since it was written", () => {
  new StateFile(directory).write(durable({ startCount: 3, members: ["db1", "db2"] }), true);
  new StateFile(directory).write(durable({ startCount: 4 }), true);
  expect(new StateFile(directory).read()?.members).toBeUndefined();
});
