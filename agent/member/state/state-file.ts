/**
 * The agent's durable state. `state.json` and `members.json` are replaced atomically, with fsync. `lease.json` holds what may
 * safely be lost in a kernel crash: the current lease, and the coordinator's state version if nothing else changed with
 * it. So extending the lease needs no fsync, and can never damage `state.json`.
 */
import { randomBytes } from "node:crypto";
import { constants, existsSync, fsyncSync, rmSync } from "node:fs";
import { type FileHandle, open } from "node:fs/promises";
import { join } from "node:path";
import * as z from "zod";
import { isLeaseExtension } from "#shared/core/member/lease.ts";
import type { MemberDurable } from "#shared/core/member/state.ts";
import { furtherPosition, type Position } from "#shared/domain/position.ts";
import { readIfExists } from "#shared/io/read-file.ts";
import { writeAtomically, syncDirectory } from "#shared/io/write-file.ts";
import { readJson } from "../../os/json.ts";
import { zClocks, zInstallation, zName, zPosition, zUpstream } from "#shared/domain/wire/common.ts";
import { zJournal, zLocalReigns, zWitnessedReigns } from "#shared/domain/wire/promises.ts";
import { zReleaseCause } from "#shared/domain/wire/poll.ts";
import { migrate } from "../../migrations.ts";

const zCount = z.int().min(0);
/**
 * Deleting one reserve file frees enough space to replace a state file once. The space is needed until the old file's
 * blocks are released. So an agent can restart on a full disk without costing a healthy primary its reign. Spec: ID-5
 */
const RESERVE_BYTES = 8_192;
const RESERVES = 8;
/** The format of `state.json`. The previous release reads it too, for a rollback. */
const FORMAT = 5;
const zState = z.strictObject({
  format: z.int().min(1).max(FORMAT),
  dataservice: zName,
  host: zName,
  startCount: zCount,
  incarnation: z.string().min(1),
  place: z.string().nullable(),
  systemId: z.string().nullable(),
  founded: z.boolean(),
  epochSeen: zCount,
  opSeen: zCount,
  attempted: zCount,
  wroteOutsideReign: z.boolean(),
  /** The last epoch in which this server may have written to its own log. */
  ownEpoch: zCount,
  isDamaged: z.boolean(),
  released: zCount,
  releaseCause: zReleaseCause,
  policy: z.enum(["automatic", "manual", "maintenance"]),
  policyVersion: zCount,
  electorate: z.strictObject({ version: zCount, members: z.array(z.string()) }),
  syncSet: z.strictObject({ version: zCount, k: zCount, members: z.array(z.string()) }),
  frozenOp: zCount.nullable(),
  frozenEpoch: zCount.nullable(),
  promiseBindsMs: zCount,
  promise: z
    .strictObject({
      holder: z.string(),
      epoch: zCount,
      bindsMs: zCount,
      base: zClocks,
      bootId: z.string(),
      long: z.strictObject({ asker: z.string(), firmMs: zCount }).optional(),
      isLocal: z.literal(true).optional(),
    })
    .nullable(),
  waived: z.array(zName).optional(),
  localReigns: zLocalReigns.optional(),
  witnessed: zWitnessedReigns.optional(),
  unawaited: z.array(zName).optional(),
  journal: zJournal.optional(),
  upstream: zUpstream.nullable(),
  version: zCount,
  mac: z.string(),
  installation: zInstallation.nullable(),
  furthest: zPosition.nullable(),
});
const zLease = z.strictObject({
  format: z.literal(1),
  version: zCount,
  mac: z.string(),
  opened: zCount,
  lease: z
    .strictObject({
      epoch: zCount,
      ttlMs: zCount,
      base: zClocks,
      bootId: z.string(),
      hasLeaseDoor: z.boolean(),
    })
    .nullable(),
  /**
   * The id of the data directory's content when `furthest` was recorded. The position is ignored if that id has
   * changed, as after a rebuild.
   */
  incarnation: z.string(),
  furthest: zPosition.nullable(),
});

/** Releases before 0.7.0 do not update this file, so it counts only if the last start of the agent has written it. */
const zMembers = z.strictObject({ format: z.literal(1), startCount: zCount, members: z.array(zName) });

/** Checks the invariant that a member never attempts or releases an epoch that it has not seen. */
function isConsistent({ attempted, ownEpoch, released, epochSeen }: z.infer<typeof zState>): boolean {
  return attempted <= epochSeen && released <= epochSeen && ownEpoch <= attempted;
}

/** The state file cannot be read or written; the message names it and the remedy. */
export class StateFileError extends Error {}

export class StateFile {
  readonly #directory: string;
  readonly #stateJson: string;
  readonly #leaseJson: string;
  readonly #membersJson: string;
  #membersText = "";
  /**
   * Files that reserve disk space. When the disk is full, they are deleted one at a time to make room for the state.
   */
  readonly #reserves: string[];
  readonly #onLateFailure: (error: StateFileError) => void;
  /** What was written last, or is being written in the background. */
  #newest: MemberDurable | null = null;
  /** What is still to be written to `lease.json` in the background. */
  #extension: string | null = null;
  #background: Promise<void> | null = null;

  /** `onLateFailure` is called when a background write of a lease extension fails. */
  constructor(directory: string, onLateFailure: (error: StateFileError) => void = () => {}) {
    this.#onLateFailure = onLateFailure;
    this.#directory = directory;
    this.#stateJson = join(directory, "state.json");
    this.#leaseJson = join(directory, "lease.json");
    this.#membersJson = join(directory, "members.json");
    this.#reserves = Array.from({ length: RESERVES }, (_, index) => join(directory, `reserve.${index}`));
  }

  /**
   * Returns the stored state, or null if there is none yet. A damaged state throws, and is never guessed at. Spec: ID-3
   */
  read(): MemberDurable | null {
    const text = readStateText(this.#stateJson);
    if (text === null) return null;
    const state = readJson(
      text,
      z.preprocess((stored) => migrate("state", stored), zState),
    );
    if (!state || !isConsistent(state)) {
      throw new StateFileError(
        `state file ${this.#stateJson} is damaged or of another format: restore it, or move it away and have this member readmitted`,
      );
    }
    const { format: _, ...durable } = state;
    // A missing or torn lease file only means that no lease is held: the agent then fences.
    const leaseFile = readJson(
      readStateText(this.#leaseJson) ?? "",
      z.preprocess((stored) => migrate("lease", stored), zLease),
    );
    const newer =
      leaseFile && leaseFile.version > durable.version ? { version: leaseFile.version, mac: leaseFile.mac } : {};
    const listed = readJson(readStateText(this.#membersJson) ?? "", zMembers);
    return {
      ...durable,
      ...(listed && listed.startCount >= durable.startCount && { members: listed.members }),
      ...newer,
      opened: Math.min(leaseFile?.opened ?? 0, durable.attempted),
      furthest: pickFurthest(durable, leaseFile),
      lease: leaseFile?.lease ?? null,
    };
  }

  /**
   * Stores `durable`; with `fsync` it is on disk when this returns. Throws a StateFileError when that fails. An
   * extension of the lease is written in the background: a disk that hangs must not stop the agent.
   * Spec: ID-5
   */
  write(durable: MemberDurable, fsync: boolean): void {
    const { lease, opened, members, ...state } = durable;
    const { version, mac, incarnation, furthest: mark } = state;
    const leaseText = serialize({ format: 1, version, mac, opened, lease, incarnation, furthest: mark });
    if (!fsync && this.#newest !== null && isLeaseExtension(this.#newest, durable)) {
      this.#extension = leaseText;
      this.#background ??= this.#extend();
    } else {
      if (fsync && members) this.#writeMembers({ format: 1, startCount: state.startCount, members });
      if (fsync) this.#replace(this.#stateJson, serialize({ format: FORMAT, ...state }), true);
      this.#replace(this.#leaseJson, leaseText, false);
      this.#extension = null;
      if (fsync) this.#keepReserves();
    }
    this.#newest = durable;
  }

  /** This comes before `state.json`, whose version tells the coordinator that the agent knows these members. */
  #writeMembers(content: z.infer<typeof zMembers>): void {
    const text = serialize(content);
    if (text !== this.#membersText) this.#replace(this.#membersJson, text, true);
    this.#membersText = text;
  }

  /** Resolves when all background writes have finished. */
  async flush(): Promise<void> {
    await this.#background;
  }

  /**
   * Overwrites `lease.json` in place, which needs no space on a full disk. If the file is replaced meanwhile, this
   * write goes to the old file.
   */
  async #extend(): Promise<void> {
    while (this.#extension !== null) {
      const text = this.#extension;
      try {
        await using file = await this.#openLeaseFile();
        const { size } = await file.stat();
        // A single write, so that a killed agent cannot leave partial content. The padding overwrites the rest of a
        // longer old text.
        if (this.#extension === text) await file.write(text.padEnd(size), 0);
      } catch (error) {
        this.#onLateFailure(toWriteError(this.#leaseJson, error));
      }
      if (this.#extension === text) this.#extension = null;
    }
    this.#background = null;
  }

  /**
   * Root's agent has the server's uid for a moment while it connects to a socket, and so has the thread that opens this
   * file meanwhile. A second attempt comes after that moment.
   */
  #openLeaseFile(): Promise<FileHandle> {
    const attempt = () => open(this.#leaseJson, constants.O_RDWR | constants.O_CREAT, 0o600);
    return attempt().catch(attempt);
  }

  #replace(path: string, content: string, fsync: boolean): void {
    const finish = (file: number) => {
      if (fsync) fsyncSync(file);
    };
    const replace = (): void => {
      try {
        writeAtomically(path, { temporary: `${path}.new`, content, finish });
      } catch (error) {
        const reserve = this.#reserves.findLast(existsSync);
        if ((error as NodeJS.ErrnoException).code !== "ENOSPC" || reserve === undefined) throw error;
        rmSync(reserve);
        replace();
      }
    };
    try {
      replace();
      if (fsync) syncDirectory(this.#directory);
    } catch (error) {
      throw toWriteError(path, error);
    }
  }

  /**
   * Recreates missing reserve files. An agent must store its start count before it polls. Without reserves, a restart
   * on a full disk would fail, and take a healthy primary out of service.
   */
  #keepReserves(): void {
    try {
      for (const path of this.#reserves.filter((each) => !existsSync(each))) {
        // The content is random, because a file system may compress anything else.
        const content = randomBytes(RESERVE_BYTES / 2).toString("hex");
        writeAtomically(path, { temporary: `${path}.new`, content });
      }
    } catch {
      // The disk is full: the next write tries again.
    }
  }
}

function serialize(content: object): string {
  return `${JSON.stringify(content)}\n`;
}

function toWriteError(path: string, error: unknown): StateFileError {
  const { code } = error as NodeJS.ErrnoException;
  const remedy = code === "ENOSPC" ? "free some space on its disk" : "make its directory writable for the agent";
  return new StateFileError(`state file ${path} cannot be written (${code ?? String(error)}): ${remedy}`);
}

/**
 * Returns the further of the log positions in the two files. The one in `lease.json` is ignored if it belongs to an
 * earlier data directory.
 */
function pickFurthest(
  state: Pick<MemberDurable, "incarnation" | "furthest">,
  leaseFile: z.infer<typeof zLease> | null,
): Position | null {
  if (!leaseFile?.furthest || leaseFile.incarnation !== state.incarnation) return state.furthest;
  return furtherPosition(state.furthest, leaseFile.furthest);
}

function readStateText(path: string): string | null {
  try {
    return readIfExists(path);
  } catch (error) {
    throw new StateFileError(`state file ${path} cannot be read (${(error as NodeJS.ErrnoException).code})`);
  }
}
