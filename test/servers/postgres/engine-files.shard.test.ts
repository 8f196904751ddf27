/** What the PostgreSQL engine writes and reads as text, and how it reads the end of a log. */
import { mkdirSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, describe, expect, test } from "vitest";
import {
  configuredConninfo,
  configuredSetting,
  suspendReplayDelay,
  FIXED_SETTINGS,
  MEMBER_FILE,
  readSettings,
  applyManagedSettings,
  writeConfiguration,
  writeSetting,
} from "../../../agent/engine/postgres/files/configuration.ts";
import { parseConninfoEndpoint, primaryConninfo } from "../../../agent/engine/postgres/connection/conninfo.ts";
import { computeWalEnd, isWalEndCertain, type LogFacts } from "../../../agent/engine/postgres/wal/end-of-log.ts";
import { deleteReservedTimelines, parseHistory, reserveTimelines } from "../../../agent/engine/postgres/wal/history.ts";
import { findPassword } from "../../../agent/engine/postgres/files/password-file.ts";

let directory: string;

beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), "interrex-files-"));
});

afterEach(() => rmSync(directory, { recursive: true }));

describe("postgresql.auto.conf", () => {
  const path = () => join(directory, "postgresql.auto.conf");

  // Spec: OPEN-5
  test("keeps the operator's settings, but the agent's settings take precedence", () => {
    writeFileSync(
      path(),
      "# a comment\nwork_mem = '4MB'\nrestart_after_crash = 'on'\narchive_command = 'cp ''%p'' x'\n",
    );
    expect(writeConfiguration(directory, { kind: "unchanged" })).toBe(true);
    const settings = readSettings(directory).map(({ name, value }) => [name, value]);
    expect(Object.fromEntries(settings)).toEqual({ work_mem: "4MB", archive_command: "cp '%p' x", ...FIXED_SETTINGS });
    expect(writeConfiguration(directory, { kind: "unchanged" })).toBe(false);
    expect(readdirSync(directory)).toEqual([MEMBER_FILE, "postgresql.auto.conf"]);
  });

  test("has the given upstream in primary_conninfo, and none when the replica is frozen", () => {
    const conninfo = primaryConninfo(
      { host: "10.0.0.2", port: 5433 },
      {
        dataDirectory: directory,
        replicationUser: "o'neil x",
        passwordFile: "/a b/pass",
        applicationName: "db2",
        runAs: null,
      },
    );
    writeConfiguration(directory, { kind: "stream", conninfo });
    expect(configuredConninfo(directory)).toBe(conninfo);
    expect(parseConninfoEndpoint(conninfo)).toEqual({ host: "10.0.0.2", port: 5433 });
    writeConfiguration(directory, { kind: "frozen" });
    expect(configuredConninfo(directory)).toBe("");
    expect(parseConninfoEndpoint("")).toBeNull();
  });

  // Spec: FREEZE-2
  test("has the operator's restore_command disabled by a freeze, and restored by a follow", () => {
    const before = [{ name: "restore_command", value: "fetch %f %p" }];
    const frozen = applyManagedSettings(applyManagedSettings(before, { kind: "frozen" }), { kind: "frozen" });
    expect(frozen).toContainEqual({ name: "restore_command", value: "" });
    const thawed = applyManagedSettings(frozen, { kind: "stream", conninfo: "host=a" });
    expect(thawed.filter(({ name }) => name.includes("restore_command"))).toEqual(before);
    const withoutOne = applyManagedSettings(applyManagedSettings([], { kind: "frozen" }), {
      kind: "stream",
      conninfo: "host=a",
    });
    expect(withoutOne.filter(({ name }) => name.includes("restore_command"))).toEqual([]);
  });

  // Spec: CHOOSE-10
  test.each([
    { own: null, meanwhile: null, after: null },
    { own: "1h", meanwhile: null, after: "1h" },
    { own: "1h", meanwhile: "2h", after: "2h" },
  ])(
    "overrides recovery_min_apply_delay ($own) with 0 while a dead primary's WAL is applied, and sets it to $after at the next start",
    ({ own, meanwhile, after }) => {
      const name = "recovery_min_apply_delay";
      if (own) writeSetting(directory, { name, value: own });
      for (let each = 0; each < 2; each += 1) suspendReplayDelay(directory);
      writeConfiguration(directory, { kind: "none" });
      expect(configuredSetting(directory, name)).toBe("0");
      if (meanwhile) writeSetting(directory, { name, value: meanwhile });
      writeConfiguration(directory, { kind: "unchanged" });
      expect([name, `interrex.${name}`].map((each) => configuredSetting(directory, each))).toEqual([after, null]);
    },
  );
});

describe("timeline history files", () => {
  test("are read oldest first", () => {
    expect(parseHistory("1\t0/174B2C8\tno recovery target specified\n\n2\t1/3000060\tbefore x\n")).toEqual([
      { timeline: 1, endLsn: "0/174B2C8" },
      { timeline: 2, endLsn: "1/3000060" },
    ]);
  });

  test("that are empty placeholders are deleted, while real ones and the WAL stay", () => {
    const wal = join(directory, "pg_wal");
    mkdirSync(wal);
    writeFileSync(join(wal, "00000002.history"), "1\t0/174B2C8\tno recovery target specified\n");
    writeFileSync(join(wal, "00000003.history"), "");
    writeFileSync(join(wal, "000000020000000000000001"), "");
    deleteReservedTimelines(directory);
    expect(readdirSync(wal).toSorted()).toEqual(["00000002.history", "000000020000000000000001"]);
  });

  // Spec: OPEN-9
  test("that are placeholders below a real timeline are kept, because standbys request every number in between", () => {
    const wal = join(directory, "pg_wal");
    mkdirSync(wal);
    writeFileSync(join(wal, "00000002.history"), "1\t0/3000000\tno recovery target specified\n");
    reserveTimelines(directory, { above: 1, below: 5 });
    expect(readdirSync(wal).toSorted()).toEqual(["00000002.history", "00000003.history", "00000004.history"]);
    writeFileSync(join(wal, "00000005.history"), "1\t0/3000000\tx\n2\t0/4000000\tx\n");
    reserveTimelines(directory, { above: 5, below: 7 });
    deleteReservedTimelines(directory);
    const kept = ["00000002.history", "00000003.history", "00000004.history", "00000005.history"];
    expect(readdirSync(wal).toSorted()).toEqual(kept);
  });
});

describe("the password file", () => {
  test("yields the first entry that matches, with libpq's rules for wildcards, escapes and sockets", () => {
    const path = join(directory, "pass");
    writeFileSync(path, "# comment\ndb1:5432:replication:rep:one\nlocalhost:*:*:rep:a\\:b\n*:*:*:*:last\n");
    const query = { port: 5432, database: "replication", user: "rep" };
    expect(findPassword(path, { ...query, host: "db1" })).toBe("one");
    expect(findPassword(path, { ...query, host: "/run/socket" })).toBe("a:b");
    expect(findPassword(path, { ...query, host: "db1", port: 1 })).toBe("last");
  });
});

describe("the WAL end position that the agent computes", () => {
  const standby: LogFacts = {
    inRecovery: true,
    identified: { timeline: 2, lsn: "0/5000000" },
    current: null,
    received: "0/5000000",
    replayed: "0/4000000",
    controlTimeline: 1,
    stream: { timeline: 2, lsn: "0/5000000" },
    startupWaitsFor: null,
  };
  const silent = { ...standby, identified: null };

  test.each<[string, LogFacts, { timeline: number; lsn: string } | null]>([
    ["of a standby is the position from IDENTIFY_SYSTEM", standby, { timeline: 2, lsn: "0/5000000" }],
    [
      "is on a new timeline once its stream has passed the local WAL",
      { ...standby, stream: { timeline: 3, lsn: "0/6000000" } },
      { timeline: 3, lsn: "0/6000000" },
    ],
    [
      "ignores a stream that has delivered nothing yet",
      { ...standby, stream: { timeline: 3, lsn: "0/4000000" } },
      { timeline: 2, lsn: "0/5000000" },
    ],
    ["is the greater of received and replayed, without IDENTIFY_SYSTEM", silent, { timeline: 2, lsn: "0/5000000" }],
    [
      "is found even if nothing was received since the start",
      { ...silent, received: null, stream: null },
      { timeline: 1, lsn: "0/4000000" },
    ],
    [
      "is found even if the receiver began at the start of a segment",
      { ...silent, received: "0/3000000", stream: null },
      { timeline: 1, lsn: "0/4000000" },
    ],
    [
      "is found by comparing the halves of LSNs as numbers",
      { ...silent, received: "A/0", replayed: "9/FFFFFFFF", stream: null },
      { timeline: 1, lsn: "A/0" },
    ],
    [
      "of a primary is its flushed position",
      { ...standby, inRecovery: false, current: { timeline: 4, lsn: "0/7000000" } },
      { timeline: 4, lsn: "0/7000000" },
    ],
    [
      "is unknown for a server that reports no position",
      { ...silent, received: null, replayed: null, stream: null },
      null,
    ],
  ])("%s", (_, facts, expected) => {
    expect(computeWalEnd(facts)).toEqual(expected);
  });

  const atRest = { ...standby, stream: null };
  const unread = { ...atRest, received: null };
  // Spec: ID-14
  test.each<[string, LogFacts, boolean]>([
    ["final for a standby that streams", standby, true],
    ["final for a standby whose stream has ended", atRest, true],
    [
      "final for a restarted standby that waits for more WAL",
      { ...unread, startupWaitsFor: "RecoveryWalStream" },
      true,
    ],
    [
      "not final for a standby whose replay was paused before the end",
      { ...unread, startupWaitsFor: "RecoveryPause" },
      false,
    ],
    [
      "not final while the received WAL is of a timeline that is not replayed yet",
      { ...atRest, identified: { timeline: 1, lsn: "0/4000000" } },
      false,
    ],
    ["not final if IDENTIFY_SYSTEM gave no answer", { ...atRest, identified: null }, false],
    ["final for a primary", { ...unread, inRecovery: false, current: { timeline: 4, lsn: "0/7000000" } }, true],
    [
      "not final for a server that reports no position",
      { ...silent, received: null, replayed: null, stream: null },
      false,
    ],
  ])("is %s", (_, facts, expected) => {
    expect(isWalEndCertain(facts, computeWalEnd(facts))).toBe(expected);
  });
});
