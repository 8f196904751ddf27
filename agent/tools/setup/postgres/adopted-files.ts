/** The primary's files as they are to be on a host that joins, and how they get there. */
import { chownSync, existsSync, mkdirSync, readFileSync, realpathSync, renameSync, statSync } from "node:fs";
import { basename, dirname, join, relative, resolve } from "node:path";
import type { Configuration } from "../../../engine/configuration.ts";
import { parseSettings, SETTINGS_FILE } from "../../../engine/postgres/files/configuration.ts";
import { isIncluded, withReferences, type Reference } from "../../../engine/postgres/files/references.ts";
import { putFile, SetupError } from "../../../os/file-changes.ts";

export const MAIN_FILE = "postgresql.conf";
/** For what the primary has outside the directory of its configuration. */
const ELSEWHERE = "from-primary";
/** No setting may come to lie in these: Debian's tools read the first three as root. */
const RESERVED = new Set(["environment", "start.conf", "pg_ctl.conf", SETTINGS_FILE]);

export interface Files {
  /** By their paths below the directory of the configuration. Each byte of a text is one character. */
  texts: Map<string, { text: string; mode: number }>;
  /** Those that are included, and may be empty. */
  directories: Set<string>;
}

/** All of them lie in one directory, and name each other by relative paths. The settings that are `isOwn` become comments. */
export function adoptedFiles({ running, files }: Configuration, isOwn: (name: string) => boolean): Files {
  const { config_file: settings = "", hba_file: rules = "", ident_file: maps = "" } = running;
  const roots = new Map([
    [settings, MAIN_FILE],
    [rules, "pg_hba.conf"],
    [maps, "pg_ident.conf"],
  ]);
  const placeOf = (path: string): string => {
    const below = relative(dirname(settings), path);
    const isElsewhere = below.startsWith("..") || RESERVED.has(below) || [...roots.values()].includes(below);
    return roots.get(path) ?? (isElsewhere ? join(ELSEWHERE, resolve("/", path)) : below);
  };
  const adopted: Files = { texts: new Map(), directories: new Set() };
  const wanted = [...roots.keys()].map((path): Reference => {
    return { path, kind: path === settings ? "settings" : "rules", isDirectory: false };
  });
  for (const { path, kind, isDirectory } of wanted) {
    const place = placeOf(path);
    if (isDirectory) {
      adopted.directories.add(place);
      const inside = files.filter((each) => dirname(each.path) === path && isIncluded(basename(each.path)));
      wanted.push(...inside.map((each) => ({ path: each.path, kind, isDirectory: false })));
      continue;
    }
    const file = files.find((each) => each.path === path);
    if (file === undefined || adopted.texts.has(place)) continue;
    const text = withReferences({ path, kind }, file.text, (reference, written) => {
      wanted.push(reference);
      const name = relative(join("/", dirname(place)), join("/", placeOf(reference.path))) || ".";
      return join(name, "/") === join(written, "/") ? written : name;
    });
    adopted.texts.set(place, {
      text: kind === "settings" ? without(text, isOwn) : text,
      mode: (file.mode & 0o644) | 0o600,
    });
  }
  return adopted;
}

/** Turns the lines of these settings into comments. */
export function without(text: string, isOwn: (name: string) => boolean): string {
  const isLeftOut = (line: string) =>
    parseSettings(line).some(({ name }) => !name.startsWith("include") && isOwn(name));
  return text.replaceAll(/[^\n]+/g, (line) => (isLeftOut(line) ? `# on the primary: ${line}` : line));
}

/** The files get the owner of the directory. */
export function putFiles(directory: string, { texts, directories }: Files, owner: { uid: number; gid: number }): void {
  for (const place of directories) makeDirectory(directory, place, owner);
  // The main file comes last, when all that it includes is there.
  for (const [place, { text, mode }] of [...texts].toReversed()) {
    makeDirectory(directory, dirname(place), owner);
    putFile({ path: join(directory, place), content: Buffer.from(text, "latin1"), mode, owner });
  }
}

/** Root writes here, and the server's account may have put a link in the way. */
function makeDirectory(root: string, place: string, { uid, gid }: { uid: number; gid: number }): void {
  const path = join(root, place);
  if (place === "" || place === ".") return;
  makeDirectory(root, dirname(place), { uid, gid });
  if (!existsSync(path)) {
    mkdirSync(path, { mode: 0o755 });
    chownSync(path, uid, gid);
  } else if (realpathSync(path) !== join(realpathSync(root), place))
    throw new SetupError([`${path} is a link: put a directory in its place, or add --own-settings all`]);
}

/**
 * Keeps this host's files in `former`: a copy of those that are about to be replaced, and those of `read`, the files of its present
 * configuration, that the primary does not have.
 */
export function keepFormer(directory: string, former: string, { texts }: Files, read: readonly string[]): void {
  const owner = statSync(directory);
  const places = new Set([...texts.keys(), ...read.map((path) => relative(directory, path))]);
  for (const place of places) {
    const path = join(directory, place);
    if (place.startsWith("..") || !existsSync(path)) continue;
    makeDirectory(directory, dirname(place), owner);
    const content = readFileSync(path);
    if (content.toString("latin1") === texts.get(place)?.text) continue;
    const kept = join(former, place);
    makeDirectory(directory, dirname(kept), owner);
    // With the file's own rights, which may be another's if it is a link.
    const { mode, uid, gid } = statSync(path);
    if (texts.has(place)) putFile({ path: join(directory, kept), content, mode: mode & 0o666, owner: { uid, gid } });
    else renameSync(path, join(directory, kept));
  }
}
