/**
 * Finds and rewrites references to other files in PostgreSQL's configuration: include directives, and `@file` lists in
 * `pg_hba.conf`.
 */
import { dirname, resolve } from "node:path";
import { parseSettings } from "./configuration.ts";

export interface FileReference {
  path: string;
  /**
   * `settings` has the syntax of `postgresql.conf`. `rules` has that of `pg_hba.conf`, `pg_ident.conf` and the lists
   * that they refer to.
   */
  kind: "settings" | "rules";
  /** If true, the reference stands for all `.conf` files in the directory. */
  isDirectory: boolean;
}

const INCLUDE = /^include(?:_if_exists|_dir)?$/;
const RULES_INCLUDE = /^([ \t]*(include(?:_if_exists|_dir)?)[ \t]+)("[^"]*"|[^\s#"]+)(?=\s*(?:#|$))/;
/** Quoted text and comments are matched first, so that an `@` inside them is not taken for a file name. */
const LIST = /"[^"]*"|#.*|(?<=^|[\s,])@("[^"]*"|[^\s,#"]+)/g;

/** Calls `rename` for each file that the text refers to, and returns the text with the new names. */
export function mapFileReferences(
  { path, kind }: Pick<FileReference, "path" | "kind">,
  text: string,
  rename: (reference: FileReference, written: string) => string,
): string {
  const renamed = (written: string, directive = ""): string | null => {
    const reference = { path: resolve(dirname(path), written), kind, isDirectory: directive === "include_dir" };
    const name = rename(reference, written);
    return name === written ? null : name;
  };
  const mapSettingsLine = (line: string): string => {
    const [setting] = parseSettings(line);
    const name = setting && INCLUDE.test(setting.name) ? renamed(setting.value, setting.name) : null;
    return name === null ? line : `${setting?.name} ${quoteSettingValue(name)}`;
  };
  const mapRulesLine = (line: string): string => {
    const token = (written: string, directive?: string): string => {
      const name = renamed(written.replaceAll('"', ""), directive);
      return name === null ? written : `"${name}"`;
    };
    if (RULES_INCLUDE.test(line))
      return line.replace(RULES_INCLUDE, (_, before: string, word: string, name: string) => before + token(name, word));
    return line.replaceAll(LIST, (all, name?: string) => (name === undefined ? all : `@${token(name)}`));
  };
  return text
    .split("\n")
    .map(kind === "settings" ? mapSettingsLine : mapRulesLine)
    .join("\n");
}

/** Whether `include_dir` reads a file of this name. */
export function isIncluded(name: string): boolean {
  return name.endsWith(".conf") && !name.startsWith(".");
}

/** Quotes a value for `postgresql.conf`. */
export function quoteSettingValue(value: string): string {
  return `'${value.replaceAll("\\", "\\\\").replaceAll("'", "''").replaceAll("\n", "\\n")}'`;
}
