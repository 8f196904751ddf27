/** Which WAL follows a backup: lines of timelines, listings of a repository, and samples of an archive without one. */
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { describe, expect, onTestFinished, test, vi } from "vitest";
import {
  segmentFileOnLineage,
  findGaps,
  isOnLineage,
  type Lineage,
} from "../../../../../agent/engine/postgres/archive/lineage.ts";
import { WalListing } from "../../../../../agent/backup/postgres/listing.ts";
import {
  type TimelineBranch,
  describeTimelineDoubt,
  findLastWrittenBranch,
  recordLastCommits,
} from "../../../../../agent/backup/postgres/branches.ts";
import { computeBackupReaches, mergeWindows } from "../../../../../agent/backup/postgres/reach.ts";
import { ArchiveSamples } from "../../../../../agent/engine/postgres/archive/samples.ts";
import type { PgbackrestBackup } from "../../../../../agent/backup/postgres/repository.ts";
import { segmentFile } from "../../../../../agent/engine/postgres/wal/pages.ts";
import { Deadline } from "../../../../../agent/os/deadline.ts";
import type { Job } from "../../../../../agent/os/job.ts";

const segmentBytes = 2 ** 24;
const file = (timeline: number, number: number) => segmentFile(timeline, number, segmentBytes);
const files = (timeline: number, first: number, last: number) =>
  Array.from({ length: last - first + 1 }, (_, at) => file(timeline, first + at));
/** Timeline 2 was left out, and 3 has left 1 within segment 10. */
const LINE: Lineage = { timeline: 3, history: [{ timeline: 1, endLsn: "0/A000100" }], segmentBytes };

test("the WAL segment in which a timeline forks belongs to the newer timeline, even if the fork is at its first byte", () => {
  expect([9, 10, 256].map((number) => segmentFileOnLineage(LINE, number))).toEqual([
    file(1, 9),
    file(3, 10),
    "000000030000000100000000",
  ]);
  expect(
    [file(1, 10), file(2, 10), `${file(1, 9)}.partial`, "00000003.history"].filter((name) => isOnLineage(LINE, name)),
  ).toEqual([]);
  const atBoundary = { ...LINE, history: [{ timeline: 1, endLsn: "0/A000000" }] };
  expect([9, 10].map((number) => segmentFileOnLineage(atBoundary, number))).toEqual([file(1, 9), file(3, 10)]);
});

describe("the agent's listing of the WAL archive", () => {
  function repositoryWith(names: Set<string>) {
    const listed: string[] = [];
    const run: Job["run"] = async (words) => {
      const directory = words.at(-1)?.split("/")[3] ?? "";
      listed.push(directory);
      const inside = [...names].filter((name) => name.startsWith(directory));
      const nameOf = (name: string) => {
        if (name.endsWith(".history")) return name;
        return directory === "" ? name.slice(0, 16) : `${name}-${"0".repeat(40)}.gz`;
      };
      return JSON.stringify(Object.fromEntries(inside.map((name) => [nameOf(name), { size: 1, time: 1 }])));
    };
    const job = { run, signal: new AbortController().signal, warn: () => {} };
    const listing = new WalListing({ stanza: "alpha", configFile: undefined }, { repo: 1, archiveId: "17-1" });
    return { listing, listed, look: () => listing.refresh(job, listing.directoriesWithHoles(LINE, 2)) };
  }

  test("does not fill a gap with WAL from beyond a fork, or from a timeline without a history file", async () => {
    const names = new Set([...files(1, 2, 12), ...files(2, 10, 12), ...files(3, 12, 14)]);
    const { listing, look } = repositoryWith(names);
    await look();
    expect(listing.segmentsOn(LINE)).toEqual([{ first: 2, last: 9 }]);
    names.add("00000003.history");
    await look();
    expect(findGaps(listing.segmentsOn(LINE), { first: 2, last: 15 })).toEqual([
      { first: 10, last: 11 },
      { first: 15, last: 15 },
    ]);
  });

  test("reads only three directories per scan of a large archive, and still finds a deleted segment", async () => {
    const names = new Set([...files(1, 2, 9), "00000003.history", ...files(3, 10, 5_000)]);
    const { listing, listed, look } = repositoryWith(names);
    await look();
    listed.length = 0;
    names.add(file(3, 5_001)).delete(file(3, 2_000));
    await look();
    expect(listed).toHaveLength(3);
    for (let turn = 0; turn < 20; turn += 1) await look();
    expect(listing.segmentsOn(LINE)).toEqual([
      { first: 2, last: 1_999 },
      { first: 2_001, last: 5_001 },
    ]);
  });
});

test("a recoverable time range ends at the last commit before a gap in the WAL archive, and never starts at an unusable backup", async () => {
  const backup = (timeline: number, number: number, offset = "000080") =>
    ({
      label: `${timeline}-${number}`,
      stopWallMs: number * 10_000,
      wal: { start: file(timeline, number), stop: file(timeline, number) },
      lsn: { stop: `0/${number.toString(16).toUpperCase()}${offset}` },
    }) as PgbackrestBackup;
  const reaches = await computeBackupReaches(LINE, {
    runs: [
      { first: 2, last: 14 },
      { first: 20, last: 21 },
    ],
    backups: [backup(1, 2), backup(1, 10, "000200"), backup(3, 11), backup(3, 16), backup(3, 20)],
    readLastCommit: async (number) => (number > 13 ? null : number * 10_000 + 5),
    maxSearched: 8,
  });
  expect(reaches.map(({ backup: { label }, lastSegment, missing }) => [label, lastSegment, missing])).toEqual([
    ["1-2", file(3, 14), file(3, 15)],
    ["3-11", file(3, 14), file(3, 15)],
    ["3-20", file(3, 21), null],
  ]);
  expect(mergeWindows(reaches)).toEqual([
    { fromWallMs: 21_000, toWallMs: 130_005 },
    { fromWallMs: 200_000, toWallMs: 200_000 },
  ]);
});

describe("choosing the timeline to recover along, from the WAL archive alone", () => {
  /** Timeline 3 has left 1 in segment 10, at 100. Times are in seconds. */
  async function choice(old: { last: number; archived: number; committed: number }, archived: number, known = [1]) {
    const tip = { file: file(1, old.last), archivedWallMs: old.archived * 1_000 };
    const branches: TimelineBranch[] = [
      { timeline: 1, history: [], segmentBytes, beganWallMs: 0, tip },
      { ...LINE, beganWallMs: 100_000, tip: { file: file(3, 11), archivedWallMs: archived * 1_000 } },
    ];
    await recordLastCommits(branches, known, async (_, number) => (number === 10 ? old.committed * 1_000 : null));
    const chosen = findLastWrittenBranch(branches);
    return [chosen?.timeline, chosen && describeTimelineDoubt(chosen, branches)];
  }

  test.each([
    ["has archived last", { last: 9, archived: 300, committed: 0 }],
    ["has WAL that was lost in the failover", { last: 12, archived: 90, committed: 80 }],
    ["has archived its lost WAL when it was stopped", { last: 10, archived: 102, committed: 100.4 }],
    ["has archived its lost WAL much later", { last: 12, archived: 300, committed: 99 }],
  ])("the successor's timeline is followed, even if the former primary %s", async (_, old) => {
    expect(await choice(old, 200)).toEqual([3, null]);
  });

  test("a test restore's timeline is chosen only if it was archived last, and then with a warning", async () => {
    const old = { last: 12, archived: 300, committed: 290 };
    expect(await choice(old, 200)).toEqual([1, null]);
    expect(await choice(old, 400)).toEqual([3, expect.stringContaining("may be that of a test restore")]);
  });

  test("an old timeline with a commit just after the fork is chosen with a warning, unless a member or backup is on the newer timeline", async () => {
    const old = { last: 10, archived: 110, committed: 105 };
    expect(await choice(old, 101)).toEqual([1, expect.stringContaining("may be that of a former primary")]);
    expect(await choice(old, 101, [1, 3])).toEqual([3, null]);
  });
});

describe("a primary's spot checks of the WAL archive", () => {
  /** The primary has the segments from 8 on, and writes 12. */
  function primaryWith(archived: Set<string>) {
    const dataDirectory = mkdtempSync(join(tmpdir(), "interrex-samples-"));
    const isOver = vi.spyOn(Deadline.prototype, "isExpired", "get").mockReturnValue(true);
    onTestFinished(() => {
      isOver.mockRestore();
      rmSync(dataDirectory, { recursive: true });
    });
    mkdirSync(join(dataDirectory, "pg_wal", "archive_status"), { recursive: true });
    for (const name of [...files(1, 8, 9), ...files(3, 10, 12)]) writeFileSync(join(dataDirectory, "pg_wal", name), "");
    const samples = new ArchiveSamples();
    const has = async (name: string) => archived.has(name);
    return async () => {
      for (let look = 0; look < 4; look += 1) await samples.check(has, dataDirectory, { ...LINE, lsn: "0/C000100" });
      return samples.problem?.detail;
    };
  }
  const OWN = ["00000003.history", ...files(1, 8, 9), ...files(3, 10, 11)];

  test("show the gap that a failover has left, until it is filled", async () => {
    const archived = new Set([...files(1, 1, 3), ...OWN]);
    const missing = primaryWith(archived);
    expect(await missing()).toBe(file(1, 7));
    for (const name of files(1, 4, 7)) archived.add(name);
    expect(await missing()).toBeUndefined();
  });

  test("do not report segments from before archiving was enabled as a gap", async () => {
    expect(await primaryWith(new Set(OWN))()).toBeUndefined();
  });

  test("reveal an archive_command that reports success but stores nothing", async () => {
    expect(await primaryWith(new Set())()).toBe(file(3, 11));
  });
});
