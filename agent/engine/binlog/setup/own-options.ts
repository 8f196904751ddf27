/**
 * The options that setup gives a server: a file in the last directory of option files that it reads. Where it reads none, as with
 * Oracle's rpm packages, they are a block at the end of its option file.
 */
import { existsSync } from "node:fs";
import { dirname, join } from "node:path";
import { blockIn, deleteBlock, dissolveBlock, putBlock } from "../../../setup/blocks.ts";
import { deleteFile, textOf, writeFile, type Change } from "../../../setup/changes.ts";
import { on, type Host } from "../../../setup/host.ts";

/** The one that is read last comes first. */
const OPTION_FILES = ["/etc/mysql/my.cnf", "/etc/my.cnf"] as const;

export class OwnOptions {
  /** The file that has them, or will. */
  readonly path: string;
  readonly #isBlock: boolean;
  readonly #main: string;
  readonly #title: string;

  /** `configFile`: the option file that the server reads alone, if there is one. */
  constructor(host: Pick<Host, "root">, configFile: string | null, { file, title }: { file: string; title: string }) {
    const files = configFile === null ? OPTION_FILES.filter((each) => existsSync(on(host, each))) : [configFile];
    const [directory] = files.flatMap((each) => lastDirectoryOf(host, each) ?? []);
    this.#main = on(host, files[0] ?? OPTION_FILES[1]);
    this.#isBlock = directory === undefined;
    this.#title = title;
    this.path = directory === undefined ? this.#main : on(host, join(directory, file));
  }

  /** The settings that are there now. */
  get settings(): string[] {
    const text = textOf(this.path) ?? "";
    return (this.#isBlock ? blockIn(text, this.#title) : text.split("\n")).filter((line) => line.includes(" = "));
  }

  put(lines: readonly string[], { what, details }: Pick<Change, "what" | "details">): Change[] {
    const { path } = this;
    if (!this.#isBlock) return writeFile({ path, content: [...lines, ""].join("\n"), mode: 0o644 }, what, details);
    return putBlock(path, { title: this.#title, lines, place: "last" }).map((change) =>
      Object.assign(change, { details }),
    );
  }

  /** Leaves the options in force as the operator's own: in the file `name` of the same directory, or where they are. */
  dissolve(name: string): Change[] {
    const text = this.#isBlock ? null : textOf(this.path);
    const lines = blockIn(textOf(this.#main) ?? "", this.#title).filter((line) => /^[^#]/.test(line));
    if (text === null) return dissolveBlock(this.#main, this.#title, lines);
    const path = join(dirname(this.path), name);
    const content = (textOf(path) ?? "") + text.replaceAll(/^#.*\n/gm, "");
    return [
      ...writeFile({ path, content, mode: 0o644 }, `keep the options of ${this.path} in ${path}`),
      ...this.delete(),
    ];
  }

  /** The option file may have got a directory since. */
  delete(): Change[] {
    return [...deleteBlock(this.#main, this.#title), ...(this.#isBlock ? [] : deleteFile(this.path))];
  }
}

function lastDirectoryOf(host: Pick<Host, "root">, file: string): string | undefined {
  const found = [...(textOf(on(host, file)) ?? "").matchAll(/^\s*!includedir\s+(\S+)/gm)].at(-1)?.[1];
  return found === "." ? dirname(file) : found?.replace(/(?<=.)\/+$/, "");
}
