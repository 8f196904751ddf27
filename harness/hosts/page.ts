/** The commands of a page of the manual. A block that begins with "```sh on=db1,db2" is typed on these hosts. */
import { readFileSync } from "node:fs";
import { join } from "node:path";
import type { HostName } from "./hosts.ts";

export const ROOT = join(import.meta.dirname, "..", "..");

export interface Block {
  hosts: HostName[];
  /** One for each line that is typed. */
  commands: string[];
}

/** The blocks below the second-level heading that begins with `heading`, or above the first one. */
export function blocksOf(page: string, heading: string): Block[] {
  const sections = readFileSync(join(ROOT, "docs", page), "utf8").split(/^## /m);
  const section = sections.find((each) => each.startsWith(heading)) ?? "";
  const blocks = [...section.matchAll(/^```sh on=(\S+)\n(.*?)^```/gms)].map(([, hosts = "", text = ""]) => ({
    hosts: hosts.split(",") as HostName[],
    commands: text.replaceAll("\\\n", "").trim().split("\n"),
  }));
  if (blocks.length === 0) throw new Error(`${page} has no commands below "${heading}"`);
  return blocks;
}
