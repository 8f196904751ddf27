/** Rewrites the primary's configuration files for a host that joins, and installs them there. */
import { chownSync, existsSync, mkdirSync, readFileSync, realpathSync, renameSync, statSync } from "node:fs";
import { basename, dirname, join, relative, resolve } from "node:path";
import type { Configuration } from "../../../engine/configuration.ts";
import { parseSettings, SETTINGS_FILE } from "../../../engine/postgres/files/configuration.ts";
import { isIncluded, mapFileReferences, type FileReference } from "../../../engine/postgres/files/references.ts";
import { putFile, SetupError } from "../../../os/file-changes.ts";
import { withoutBlock } from "../../../os/file-blocks.ts";
import { CERTIFICATE_TITLE } from "../certificate.ts";

export const MAIN_FILE = "postgresql.conf";
export const OWN_SETTINGS_TITLE = "what belongs to this host. The rest has come from the primary";
/** The subdirectory for files that the primary keeps outside its configuration directory. */
const EXTERNAL_DIRECTORY = "from-primary";
/** An adopted file must never get one of these names. Debian's tools read the first three as root. */
const RESERVED = new Set(["environment", "start.conf", "pg_ctl.conf", SETTINGS_FILE]);

export interface AdoptedFiles {
  /**
   * The files by their paths relative to the configuration directory. Texts are latin1, so that each byte is one
   * character.
   */
  texts: Map<string, { text: string; mode: number }>;
  /** The directories that the files include. They must exist even if they are empty. */
  directories: Set<string>;
}

/**
 * Relocates the primary's files below one directory, where they refer to each other by relative paths. Settings for
 * which `isOwn` is true are commented out. The lines for setup's certificate are left out, because each host gets its own.
 */
export function adoptedFiles({ running, files }: Configuration, isOwn: (name: string) => boolean): AdoptedFiles {
  const { config_file: settings = "", hba_file: rules = "", ident_file: maps = "" } = running;
  const roots = new Map([
    [settings, MAIN_FILE],
    [rules, "pg_hba.conf"],
    [maps, "pg_ident.conf"],
  ]);
  const toRelativePath = (path: string): string => {
    const below = relative(dirname(settings), path);
    const isElsewhere = below.startsWith("..") || RESERVED.has(below) || [...roots.values()].includes(below);
    return roots.get(path) ?? (isElsewhere ? join(EXTERNAL_DIRECTORY, resolve("/", path)) : below);
  };
  const adopted: AdoptedFiles = { texts: new Map(), directories: new Set() };
  const wanted = [...roots.keys()].map((path): FileReference => {
    return { path, kind: path === settings ? "settings" : "rules", isDirectory: false };
  });
  for (const { path, kind, isDirectory } of wanted) {
    const relativePath = toRelativePath(path);
    if (isDirectory) {
      adopted.directories.add(relativePath);
      const inside = files.filter((each) => dirname(each.path) === path && isIncluded(basename(each.path)));
      wanted.push(...inside.map((each) => ({ path: each.path, kind, isDirectory: false })));
      continue;
    }
    const file = files.find((each) => each.path === path);
    if (file === undefined || adopted.texts.has(relativePath)) continue;
    const text = mapFileReferences({ path, kind }, withoutBlock(file.text, CERTIFICATE_TITLE), (reference, written) => {
      wanted.push(reference);
      const name = relative(join("/", dirname(relativePath)), join("/", toRelativePath(reference.path))) || ".";
      return join(name, "/") === join(written, "/") ? written : name;
    });
    adopted.texts.set(relativePath, {
      text: kind === "settings" ? commentOutSettings(text, isOwn) : text,
      mode: (file.mode & 0o644) | 0o600,
    });
  }
  return adopted;
}

/** Comments out the primary's lines for the settings in which this host keeps its own value (`isOwn`). */
export function commentOutSettings(text: string, isOwn: (name: string) => boolean): string {
  const isLeftOut = (line: string) =>
    parseSettings(line).some(({ name }) => !name.startsWith("include") && isOwn(name));
  return text.replaceAll(/[^\n]+/g, (line) => (isLeftOut(line) ? `# on the primary: ${line}` : line));
}

/** Writes the files below `directory`, owned by `owner`. */
export function putFiles(
  directory: string,
  { texts, directories }: AdoptedFiles,
  owner: { uid: number; gid: number },
): void {
  for (const relativePath of directories) makeDirectory(directory, relativePath, owner);
  // The main file is written last, when everything that it includes exists.
  for (const [relativePath, { text, mode }] of [...texts].toReversed()) {
    makeDirectory(directory, dirname(relativePath), owner);
    putFile({ path: join(directory, relativePath), content: Buffer.from(text, "latin1"), mode, owner });
  }
}

/** Refuses symbolic links, because root writes here and the server's account could have planted one. */
function makeDirectory(root: string, relativePath: string, { uid, gid }: { uid: number; gid: number }): void {
  const path = join(root, relativePath);
  if (relativePath === "" || relativePath === ".") return;
  makeDirectory(root, dirname(relativePath), { uid, gid });
  if (!existsSync(path)) {
    mkdirSync(path, { mode: 0o755 });
    chownSync(path, uid, gid);
  } else if (realpathSync(path) !== join(realpathSync(root), relativePath))
    throw new SetupError([`${path} is a link: put a directory in its place, or add --own-settings all`]);
}

/**
 * Saves this host's files in the subdirectory `former`. Files that are about to be replaced are copied. The other files
 * of the current configuration, listed in `read`, are moved.
 */
export function backUpFiles(directory: string, former: string, { texts }: AdoptedFiles, read: readonly string[]): void {
  const owner = statSync(directory);
  const relativePaths = new Set([...texts.keys(), ...read.map((path) => relative(directory, path))]);
  for (const relativePath of relativePaths) {
    const path = join(directory, relativePath);
    if (relativePath.startsWith("..") || !existsSync(path)) continue;
    makeDirectory(directory, dirname(relativePath), owner);
    const content = readFileSync(path);
    if (content.toString("latin1") === texts.get(relativePath)?.text) continue;
    const kept = join(former, relativePath);
    makeDirectory(directory, dirname(kept), owner);
    // The backup gets the owner and mode of the original file, not those of the directory, because the original may be
    // a symbolic link to another account's file.
    const { mode, uid, gid } = statSync(path);
    if (texts.has(relativePath))
      putFile({ path: join(directory, kept), content, mode: mode & 0o666, owner: { uid, gid } });
    else renameSync(path, join(directory, kept));
  }
}
