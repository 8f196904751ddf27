/**
 * Lists the WAL archive of one pgBackRest repository. `pgbackrest info` gives only the first and the last segment, and
 * so hides holes. In the archive, each directory holds up to 4 GB of one timeline's WAL. Each directory is listed
 * separately, and cached as ranges of segment numbers.
 */
import * as z from "zod";
import { type PgbackrestStanza, runPgbackrest } from "./repository.ts";
import {
  clipRanges,
  findGaps,
  mergeRanges,
  type Lineage,
  type SegmentRange,
  listTimelineRanges,
} from "../../engine/postgres/archive/lineage.ts";
import type { Job } from "../../os/job.ts";

const DIRECTORY = /^[0-9A-F]{16}$/;
const HISTORY = /^[0-9A-F]{8}\.history$/;
/** The name of an archived segment includes its checksum, and an extension if it is compressed. */
const SEGMENT = /^[0-9A-F]{24}-[0-9a-f]{40}(?:\.\w+)?$/;

const zEntries = z.record(
  z.string(),
  z.object({ type: z.string().default("file"), size: z.number().default(0), time: z.number().default(0) }),
);

export interface RepositoryFile {
  /** Relative to the repository's root. */
  path: string;
  archivedWallMs: number;
}

interface WalDirectory {
  /** The segments are numbered by the last eight hex digits of their names. */
  runs: SegmentRange[];
  last: (RepositoryFile & { file: string }) | null;
}

export class WalListing {
  readonly repo: number;
  readonly archiveId: string;
  readonly #repository: PgbackrestStanza;
  /** The cached directories, with the least recently listed one first. */
  readonly #directories = new Map<string, WalDirectory>();
  /** The history files by timeline, without the empty files that only reserve a timeline number. */
  histories = new Map<number, RepositoryFile>();

  constructor(repository: PgbackrestStanza, { repo, archiveId }: { repo: number; archiveId: string }) {
    this.#repository = repository;
    this.repo = repo;
    this.archiveId = archiveId;
  }

  /**
   * Updates the cache. It lists the history files, new directories, and the directories in `again`. To notice deleted
   * files, it also lists one other directory, a different one each time. The cost therefore does not grow with the
   * archive.
   */
  async refresh(job: Job, again: readonly string[] = []): Promise<void> {
    const top = await this.#list(job, "");
    const histories = top.filter(({ name, size }) => HISTORY.test(name) && size > 0);
    this.histories = new Map(histories.map((entry) => [Number.parseInt(entry.name, 16), entry]));
    const names = new Set(top.map(({ name }) => name).filter((name) => DIRECTORY.test(name)));
    for (const name of this.#directories.keys()) if (!names.has(name)) this.#directories.delete(name);
    const chosen = new Set([...again, [...this.#directories.keys()].find((name) => !again.includes(name))]);
    for (const name of names) {
      if (this.#directories.has(name) && !chosen.has(name)) continue;
      const segments = await this.#listSegments(job, name);
      const parts = segments.map(({ file }) => Number.parseInt(file.slice(16), 16));
      const runs = mergeRanges(parts.map((part) => ({ first: part, last: part })));
      this.#directories.delete(name);
      this.#directories.set(name, { runs, last: segments.at(-1) ?? null });
    }
  }

  /**
   * Returns the segments of `line` that this repository has. Those of its newest timeline count only if the history
   * file is there too, because no recovery would find them without it.
   */
  segmentsOn(line: Lineage): SegmentRange[] {
    const isFound = (timeline: number) => timeline !== line.timeline || timeline === 1 || this.histories.has(timeline);
    return mergeRanges(
      this.#directoriesOn(line).flatMap(({ timeline, base, range, runs }) => {
        const numbers = runs.map(({ first, last }) => ({ first: base + first, last: base + last }));
        return isFound(timeline) ? clipRanges(numbers, range) : [];
      }),
    );
  }

  /**
   * Lists the known directories that are missing a segment of `line` from `first` on. This includes the directory that
   * is currently being filled.
   */
  directoriesWithHoles(line: Lineage, first: number): string[] {
    const holes = findGaps(this.segmentsOn(line), { first, last: Infinity });
    return this.#directoriesOn(line).flatMap(({ name, range }) => (clipRanges(holes, range).length > 0 ? name : []));
  }

  /** Lists the directories that belong to `line`. `range` is the part of `line` that belongs in each. */
  #directoriesOn(
    line: Lineage,
  ): { name: string; timeline: number; base: number; range: SegmentRange; runs: SegmentRange[] }[] {
    const stretches = new Map(listTimelineRanges(line).map((stretch) => [stretch.timeline, stretch]));
    const count = 2 ** 32 / line.segmentBytes;
    return [...this.#directories].flatMap(([name, { runs }]) => {
      const [timeline, base] = [Number.parseInt(name.slice(0, 8), 16), Number.parseInt(name.slice(8), 16) * count];
      const stretch = stretches.get(timeline);
      const [range] = stretch ? clipRanges([stretch], { first: base, last: base + count - 1 }) : [];
      return range ? { name, timeline, base, range, runs } : [];
    });
  }

  /** The last segment of each directory. */
  get lastSegments(): (RepositoryFile & { file: string })[] {
    return [...this.#directories.values()].flatMap(({ last }) => last ?? []);
  }

  async find(job: Job, file: string): Promise<RepositoryFile | undefined> {
    return (await this.#listSegments(job, file.slice(0, 16))).find((segment) => segment.file === file);
  }

  /**
   * Removes an empty file that has the segment's name. pgBackRest would trust the checksum in that name, and not store
   * the segment again.
   */
  async removeEmpty(job: Job, file: string): Promise<void> {
    const directory = file.slice(0, 16);
    if (!this.#directories.has(directory)) return;
    for (const { name, type, size, path } of await this.#list(job, `/${directory}`)) {
      if (!SEGMENT.test(name) || !name.startsWith(file) || type !== "file" || size > 0) continue;
      await runPgbackrest(job, this.#repository, [`--repo=${this.repo}`, "repo-rm", path]);
    }
  }

  /**
   * Lists a directory's segments in order. Empty files are left out. So is a segment that has two files, because
   * pgBackRest would fetch neither.
   */
  async #listSegments(job: Job, directory: string): Promise<(RepositoryFile & { file: string })[]> {
    const entries = (await this.#list(job, `/${directory}`)).filter(({ name }) => SEGMENT.test(name));
    const files = entries.map((entry) => Object.assign(entry, { file: entry.name.slice(0, 24) }));
    const isDuplicate = (index: number, file: string) =>
      files[index - 1]?.file === file || files[index + 1]?.file === file;
    return files.filter(({ file, size }, index) => size > 0 && !isDuplicate(index, file));
  }

  async #list(job: Job, subpath: string): Promise<(RepositoryFile & { name: string; type: string; size: number })[]> {
    const path = `archive/${this.#repository.stanza}/${this.archiveId}${subpath}`;
    const output = await runPgbackrest(job, this.#repository, [
      `--repo=${this.repo}`,
      "--output=json",
      "repo-ls",
      path,
    ]);
    return Object.entries(zEntries.parse(JSON.parse(output)))
      .map(([name, { type, size, time }]) => ({
        name,
        type,
        size,
        path: `${path}/${name}`,
        archivedWallMs: time * 1_000,
      }))
      .toSorted((a, b) => (a.name < b.name ? -1 : 1));
  }
}
