/**
 * The options that Interrex writes for a server. They go into a file in the last `!includedir` directory. If there is
 * none, as with Oracle's rpm packages, they are a block at the end of the main option file.
 */
import { existsSync, statSync } from "node:fs";
import { dirname, join } from "node:path";
import { getBlockLines, deleteBlock, dissolveBlock, putBlock } from "../../../os/file-blocks.ts";
import { deleteFile, readIfExistsForSetup, writeFile, type Change, hostPath } from "../../../os/file-changes.ts";

/** In order of precedence: the file that the server reads last comes first. */
const OPTION_FILES = ["/etc/mysql/my.cnf", "/etc/my.cnf"] as const;

export class ManagedOptionFile {
  /** The file that contains the options, or will contain them. */
  readonly path: string;
  readonly #isBlock: boolean;
  readonly #main: string;
  readonly #title: string;

  /** `configFile` is the server's `--defaults-file`, or null if it reads the default files. */
  constructor(host: { root: string }, configFile: string | null, { file, title }: { file: string; title: string }) {
    const files = configFile === null ? OPTION_FILES.filter((each) => existsSync(hostPath(host, each))) : [configFile];
    const [directory] = files.flatMap((each) => findLastIncludeDir(host, each) ?? []);
    this.#main = hostPath(host, files[0] ?? OPTION_FILES[1]);
    this.#isBlock = directory === undefined;
    this.#title = title;
    this.path = directory === undefined ? this.#main : hostPath(host, join(directory, file));
  }

  /** The `name = value` lines that are currently written. */
  get settings(): string[] {
    const text = readIfExistsForSetup(this.path) ?? "";
    return (this.#isBlock ? getBlockLines(text, this.#title) : text.split("\n")).filter((line) => line.includes(" = "));
  }

  /**
   * Returns the file changes that write `lines`. Pass the server's `group` if no other account may read them. If the
   * options are a block in the main option file, that file's mode stays unchanged.
   */
  put(lines: readonly string[], { what, details }: Pick<Change, "what" | "details">, group?: number): Change[] {
    const { path } = this;
    const access = group === undefined ? { mode: 0o644 } : readableBy(group);
    if (!this.#isBlock) return writeFile({ path, content: [...lines, ""].join("\n"), ...access }, what, details);
    return putBlock(path, { title: this.#title, lines, place: "last" }).map((change) =>
      Object.assign(change, { details }),
    );
  }

  /**
   * Hands the options over to the operator, and keeps them in force. Options in a separate file move to the file `name`
   * in the same directory. A block in the main option file stays in place, without the comment lines that delimit it.
   */
  dissolve(name: string): Change[] {
    const text = this.#isBlock ? null : readIfExistsForSetup(this.path);
    const lines = getBlockLines(readIfExistsForSetup(this.#main) ?? "", this.#title).filter((line) =>
      /^[^#]/.test(line),
    );
    if (text === null) return dissolveBlock(this.#main, this.#title, lines);
    const path = join(dirname(this.path), name);
    const content = (readIfExistsForSetup(path) ?? "") + text.replaceAll(/^#.*\n/gm, "");
    const { mode, uid, gid } = statSync(this.path);
    return [
      ...writeFile(
        { path, content, mode: mode & 0o777, owner: { uid, gid } },
        `keep the options of ${this.path} in ${path}`,
      ),
      ...this.delete(),
    ];
  }

  /**
   * Always deletes the block too, because the option file may have gained an `!includedir` since the block was written.
   */
  delete(): Change[] {
    return [...deleteBlock(this.#main, this.#title), ...(this.#isBlock ? [] : deleteFile(this.path))];
  }
}

/**
 * Returns a mode and owner that let only the server read the file. If the agent is root, the file belongs to root and
 * the server's group: root reads it too, so the server's account must not own it. Any other agent already runs as the
 * server's account.
 */
function readableBy(gid: number): { mode: number; owner?: { uid: number; gid: number } } {
  return process.getuid?.() === 0 ? { mode: 0o640, owner: { uid: 0, gid } } : { mode: 0o600 };
}

function findLastIncludeDir(host: { root: string }, file: string): string | undefined {
  const found = [...(readIfExistsForSetup(hostPath(host, file)) ?? "").matchAll(/^\s*!includedir\s+(\S+)/gm)].at(
    -1,
  )?.[1];
  return found === "." ? dirname(file) : found?.replace(/(?<=.)\/+$/, "");
}
