/**
 * Verifies a copy of the cluster. A damaged copy is rejected with the names of the affected tables, and warnings of the
 * copy tools are passed on. Spec: BACKUP-3
 */
import { readdirSync } from "node:fs";
import { basename, join } from "node:path";
import type { Endpoint } from "#shared/domain/messages.ts";
import { warningsIn } from "#shared/domain/warnings.ts";
import { lastOutput } from "../../../os/programs.ts";
import type { Copying } from "../../engine.ts";
import { assertNotCancelled } from "../../refusal.ts";
import type { Control } from "../connection/control.ts";
import { damagedFilesIn, lacksTablespaces, tablesOfFiles } from "../probe/tables.ts";
import { runProgram } from "../host/programs.ts";
import { LOG, type Part } from "./parts.ts";
import { connectionTo, tablespacesOf } from "./source.ts";

type Copy = Control & Pick<Copying, "warn"> & { upstream: Endpoint };

const MAX_REMEMBERED = 1_000;

/**
 * Collects damaged files and warnings from a program's output as it arrives. This cannot wait until the program exits,
 * because only the end of the output is kept, and progress lines push out the others.
 */
export class Complaints {
  readonly damagedFiles = new Set<string>();
  readonly #warnings = new Set<string>();
  readonly #warn: Copying["warn"];

  constructor({ warn }: Pick<Copying, "warn">) {
    this.#warn = warn;
  }

  readonly read = (output: string): void => {
    const lines = output.slice(0, output.lastIndexOf("\n") + 1);
    for (const file of damagedFilesIn(lines)) if (this.damagedFiles.size < MAX_REMEMBERED) this.damagedFiles.add(file);
    for (const line of warningsIn(lines)) {
      if (this.#warnings.has(line) || this.#warnings.size >= MAX_REMEMBERED) continue;
      this.#warnings.add(line);
      this.#warn?.(line);
    }
  };
}

/** Throws if a tool reported damaged pages, even if it exited with status 0. */
export async function mustBeUndamaged(copy: Copy, { damagedFiles }: Complaints, remedy: string): Promise<void> {
  if (damagedFiles.size === 0) return;
  const servers = [connectionTo(copy.upstream, copy.options, "clone"), copy.connection];
  throw new Error(`the copy has damaged pages in ${await tablesOfFiles([...damagedFiles], servers)}: ${remedy}`);
}

/** Verifies every page with `pg_checksums`, and throws if one is damaged. The server must be shut down. */
export async function checkPages(copy: Copy, remedy: string, onProgress: () => void): Promise<void> {
  const { options, deadline, signal } = copy;
  const complaints = new Complaints(copy);
  let told: string | undefined;
  deadline.beginAgain();
  const end = await runProgram({
    path: join(options.binDirectory, "pg_checksums"),
    args: ["--check", "--progress", "-D", options.dataDirectory],
    owner: options,
    workingDirectory: options.dataDirectory,
    deadline,
    signal,
    onOutput: (output) => {
      complaints.read(output);
      const last = output.trimEnd().split("\n").at(-1);
      if (last === told) return;
      told = last;
      deadline.beginAgain();
      onProgress();
    },
  });
  assertNotCancelled(copy);
  await mustBeUndamaged(copy, complaints, remedy);
  if (end.ok || end.output.includes("checksums are not enabled")) return;
  copy.warn?.(`the pages of the copy were not checked: pg_checksums: ${lastOutput(end)}`);
}

/**
 * Throws if the restored backup in `fresh` lacks a tablespace whose location is not an empty directory. Replaying
 * `CREATE TABLESPACE` writes to the location in the original statement, and would overwrite the tables of the old data
 * directory, which must be kept.
 */
export async function mustHaveTablespaces(copy: Copy, fresh: string, parts: readonly Part[]): Promise<void> {
  const ofPrimary = [...(await tablespacesOf(copy.upstream, copy.options))];
  const needed = new Map([
    ...ofPrimary.filter(([, location]) => location !== "" && !isEmptyDirectory(location)),
    ...parts.filter(({ link }) => link !== LOG).map(({ link, now }) => [basename(link), now] as const),
  ]);
  for (const oid of readdirSync(join(fresh, "pg_tblspc"))) needed.delete(oid);
  if (needed.size > 0) throw lacksTablespaces([...needed.values()]);
}

export function isEmptyDirectory(path: string): boolean {
  try {
    return readdirSync(path).length === 0;
  } catch {
    return false;
  }
}
