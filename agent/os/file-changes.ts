/** Changes to the host's files, which can be shown before they are applied. */
import { randomUUID } from "node:crypto";
import { fchmodSync, fchownSync, fsyncSync, mkdirSync, rmSync, statSync } from "node:fs";
import { dirname, join } from "node:path";
import { readIfExists } from "#shared/io/read-file.ts";
import { writeAtomically, syncDirectory } from "#shared/io/write-file.ts";
import { restoreLabel } from "./selinux.ts";

export interface Change {
  /** What the change does, in the imperative: `write /etc/interrex/agent.toml`. */
  what: string;
  /** Further lines that describe it. */
  details: string[];
  apply: () => Promise<void> | void;
}

/** Setup cannot continue until the operator has acted. The lines say what is needed. */
export class SetupError extends Error {
  readonly lines: string[];
  constructor(lines: string[]) {
    super(lines.join("\n"));
    this.lines = lines;
  }
}

/** Returns null if the file does not exist. Throws a SetupError if it cannot be read. */
export function readIfExistsForSetup(path: string): string | null {
  try {
    return readIfExists(path);
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException;
    if (code === "ENOTDIR") return null;
    throw new SetupError([`${path} cannot be read (${code}): run this as root`]);
  }
}

interface FileContent {
  path: string;
  content: string | Buffer;
  mode: number;
  /** The default is this process's account. */
  owner?: { uid: number; gid: number };
}

/** Returns no change if the file already has this content, mode and owner. */
export function writeFile(file: FileContent, what: string, details: string[] = []): Change[] {
  if (readIfExistsForSetup(file.path) === file.content && hasModeAndOwner(file)) return [];
  return [{ what, details, apply: () => putFile(file) }];
}

function hasModeAndOwner({ path, mode, owner }: FileContent): boolean {
  const found = statSync(path);
  return (found.mode & 0o777) === mode && (!owner || (found.uid === owner.uid && found.gid === owner.gid));
}

/** Writes a file completely or not at all, even in a crash. */
export function putFile({ path, content, mode, owner }: FileContent): void {
  mkdirSync(dirname(path), { recursive: true, mode: 0o755 });
  const finish = (file: number): void => {
    if (owner) fchownSync(file, owner.uid, owner.gid);
    fchmodSync(file, mode);
    fsyncSync(file);
  };
  // The temporary name is random, so that the directory's owner cannot plant a symlink there beforehand.
  writeAtomically(path, { temporary: `${path}.${randomUUID()}`, content, finish });
  restoreLabel(path);
  syncDirectory(dirname(path));
}

export function deleteFile(path: string): Change[] {
  if (readIfExistsForSetup(path) === null) return [];
  return [{ what: `delete ${path}`, details: [], apply: () => rmSync(path, { force: true }) }];
}

/** Prefixes a standard system path with `host.root`, if that is set. */
export function hostPath(host: { root: string }, path: string): string {
  return host.root === "" ? path : join(host.root, path);
}
