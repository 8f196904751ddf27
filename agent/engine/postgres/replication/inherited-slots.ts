/**
 * Stores the names of the slots that a previous failover manager created for the members. That manager no longer
 * advances or drops them. Spec: FOUND-14
 */
import { rmSync } from "node:fs";
import { join } from "node:path";
import { readIfExists } from "#shared/io/read-file.ts";
import { writeDurably } from "../../../os/files.ts";

const listPath = (stateDirectory: string): string => join(stateDirectory, "inherited-slots");

export function readInheritedSlots(stateDirectory: string): string[] {
  return readIfExists(listPath(stateDirectory))?.match(/\S+/g) ?? [];
}

export function writeInheritedSlots(stateDirectory: string, names: readonly string[]): void {
  if (names.length === 0) rmSync(listPath(stateDirectory), { force: true });
  else writeDurably(listPath(stateDirectory), `${names.join("\n")}\n`);
}
