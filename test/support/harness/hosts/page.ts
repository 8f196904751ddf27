/** The code blocks of the manual. docs/internals/testing.md explains the marks after a block's language. */
import { globSync, readFileSync } from "node:fs";
import { join } from "node:path";
import type { HostName } from "./hosts.ts";

export const ROOT = join(import.meta.dirname, "../../../..");
const DOCS = join(ROOT, "docs");

export interface Block {
  page: string;
  /** The second-level heading above it, or the page's first line. */
  heading: string;
  marks: Partial<Record<"on" | "test" | "file" | "output" | "not-run", string>>;
  hosts: HostName[];
  text: string;
  /** The block's command lines, with continuation lines joined. */
  commands: string[];
}

/** All blocks of the pages for operators. */
export function listOperatorBlocks(): Block[] {
  return globSync("{concepts,install,operate}/*.md", { cwd: DOCS }).flatMap(readPageBlocks);
}

/** The block that is marked `test=NAME`. */
export function example(name: string): Block {
  const block = listOperatorBlocks().find(({ marks }) => marks.test === name);
  if (!block) throw new Error(`the manual has no block with test=${name}`);
  return block;
}

/** Returns the blocks that are marked with `on=` but not with `test=`, below the heading that begins with `heading`. */
export function readSectionBlocks(page: string, heading: string): Block[] {
  const runnable = readPageBlocks(page).filter(({ marks }) => marks.on && !marks.test);
  const section = runnable.find((block) => block.heading.startsWith(heading))?.heading;
  if (section === undefined) throw new Error(`${page} has no commands below "${heading}"`);
  return runnable.filter((block) => block.heading === section);
}

function readPageBlocks(page: string): Block[] {
  const sections = readFileSync(join(DOCS, page), "utf8").split(/^## /m);
  return sections.flatMap((section) =>
    [...section.matchAll(/^( *)```(.*)\n([^]*?)^\1```/gm)].map(([, indent = "", info = "", body = ""]) => {
      const pairs = [...info.matchAll(/ ([\w-]+)(?:="(.*?)"|=(\S+))?/g)];
      const marks: Block["marks"] = Object.fromEntries(
        pairs.map(([, key = "", quoted, plain]) => [key, quoted ?? plain ?? key]),
      );
      const text = body.replaceAll(new RegExp(`^${indent}`, "gm"), "");
      const hosts = (marks.on?.split(",") ?? []) as HostName[];
      const commands = text.replaceAll("\\\n", "").trim().split("\n");
      return { page, heading: section.slice(0, section.indexOf("\n")), marks, hosts, text, commands };
    }),
  );
}
