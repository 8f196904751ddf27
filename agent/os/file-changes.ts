/** Changes of the host's files, which can be shown before they are made. */
import { randomUUID } from "node:crypto";
import { fchmodSync, fchownSync, fsyncSync, mkdirSync, rmSync, statSync } from "node:fs";
import { dirname, join } from "node:path";
import { readIfExists } from "#shared/io/read-file.ts";
import { writeAtomically, syncDirectory } from "#shared/io/write-file.ts";
import { restoreLabel } from "./selinux.ts";

export interface Change {
  /** What it does, in the imperative: `write /etc/interrex/agent.toml`. */
  what: string;
  /** More about it, one line each. */
  details: string[];
  apply: () => Promise<void> | void;
}

/** Nothing can be done before a person has decided something; the lines say what. */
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
  /** By default this process's account. */
  owner?: { uid: number; gid: number };
}

/** No change if the file is already as it should be. */
export function writeFile(file: FileContent, what: string, details: string[] = []): Change[] {
  if (readIfExistsForSetup(file.path) === file.content && hasAccess(file)) return [];
  return [{ what, details, apply: () => putFile(file) }];
}

function hasAccess({ path, mode, owner }: FileContent): boolean {
  const found = statSync(path);
  return (found.mode & 0o777) === mode && (!owner || (found.uid === owner.uid && found.gid === owner.gid));
}

/** Writes a file whole or not at all, even in a crash. */
export function putFile({ path, content, mode, owner }: FileContent): void {
  mkdirSync(dirname(path), { recursive: true, mode: 0o755 });
  const finish = (file: number): void => {
    if (owner) fchownSync(file, owner.uid, owner.gid);
    fchmodSync(file, mode);
    fsyncSync(file);
  };
  // Whoever owns the directory must not be able to put a link there beforehand.
  writeAtomically(path, { temporary: `${path}.${randomUUID()}`, content, finish });
  restoreLabel(path);
  syncDirectory(dirname(path));
}

export function deleteFile(path: string): Change[] {
  if (readIfExistsForSetup(path) === null) return [];
  return [{ what: `delete ${path}`, details: [], apply: () => rmSync(path, { force: true }) }];
}

/** Where to read a path that the host's packages define. */
export function on(host: { root: string }, path: string): string {
  return host.root === "" ? path : join(host.root, path);
}
