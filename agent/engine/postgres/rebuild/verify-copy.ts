/**
 * Verifies a copy of the cluster. A damaged copy is rejected with the names of the affected tables, and warnings of the
 * copy tools are passed on. Spec: BACKUP-3
 */
import { readdirSync } from "node:fs";
import { basename, join } from "node:path";
import type { Endpoint } from "#shared/domain/messages.ts";
import { extractWarnings } from "#shared/domain/warnings.ts";
import { formatLastOutput } from "../../../os/programs.ts";
import type { CopyOptions } from "../../engine.ts";
import { assertNotCancelled } from "../../refusal.ts";
import type { Control } from "../connection/control.ts";
import { parseDamagedFiles, missingTablespacesError, describeRelationFiles } from "../probe/tables.ts";
import { runProgram } from "../host/programs.ts";
import { WAL_LINK, type ExternalPart } from "./parts.ts";
import { createSourceConnection, readSourceTablespaces } from "./source.ts";

type CopyContext = Control & Pick<CopyOptions, "warn"> & { upstream: Endpoint };

const MAX_REMEMBERED = 1_000;

/**
 * Collects damaged files and warnings from a program's output as it arrives. This cannot wait until the program exits,
 * because only the end of the output is kept, and progress lines push out the others.
 */
export class CopyOutputScanner {
  readonly damagedFiles = new Set<string>();
  readonly #warnings = new Set<string>();
  readonly #warn: CopyOptions["warn"];

  constructor({ warn }: Pick<CopyOptions, "warn">) {
    this.#warn = warn;
  }

  readonly read = (output: string): void => {
    const lines = output.slice(0, output.lastIndexOf("\n") + 1);
    for (const file of parseDamagedFiles(lines))
      if (this.damagedFiles.size < MAX_REMEMBERED) this.damagedFiles.add(file);
    for (const line of extractWarnings(lines)) {
      if (this.#warnings.has(line) || this.#warnings.size >= MAX_REMEMBERED) continue;
      this.#warnings.add(line);
      this.#warn?.(line);
    }
  };
}

/** Throws if a tool reported damaged pages, even if it exited with status 0. */
export async function assertUndamaged(
  copy: CopyContext,
  { damagedFiles }: CopyOutputScanner,
  remedy: string,
): Promise<void> {
  if (damagedFiles.size === 0) return;
  const servers = [createSourceConnection(copy.upstream, copy.options, "clone"), copy.connection];
  throw new Error(
    `the copy has damaged pages in ${await describeRelationFiles([...damagedFiles], servers)}: ${remedy}`,
  );
}

/** Verifies every page with `pg_checksums`, and throws if one is damaged. The server must be shut down. */
export async function checkPages(copy: CopyContext, remedy: string, onProgress: () => void): Promise<void> {
  const { options, deadline, signal } = copy;
  const toolOutput = new CopyOutputScanner(copy);
  let lastProgressLine: string | undefined;
  deadline.restart();
  const result = await runProgram({
    path: join(options.binDirectory, "pg_checksums"),
    args: ["--check", "--progress", "-D", options.dataDirectory],
    owner: options,
    workingDirectory: options.dataDirectory,
    deadline,
    signal,
    onOutput: (output) => {
      toolOutput.read(output);
      const last = output.trimEnd().split("\n").at(-1);
      if (last === lastProgressLine) return;
      lastProgressLine = last;
      deadline.restart();
      onProgress();
    },
  });
  assertNotCancelled(copy);
  await assertUndamaged(copy, toolOutput, remedy);
  if (result.ok || result.output.includes("checksums are not enabled")) return;
  copy.warn?.(`the pages of the copy were not checked: pg_checksums: ${formatLastOutput(result)}`);
}

/**
 * Throws if the restored backup in `fresh` lacks a tablespace whose location on this host is not an empty directory.
 * The server would replay the `CREATE TABLESPACE` with its original location. That would overwrite the tables of the
 * old data directory, which must be kept.
 */
export async function assertHasTablespaces(
  copy: CopyContext,
  fresh: string,
  parts: readonly ExternalPart[],
): Promise<void> {
  const primaryTablespaces = [...(await readSourceTablespaces(copy.upstream, copy.options))];
  const needed = new Map([
    ...primaryTablespaces.filter(([, location]) => location !== "" && !isEmptyDirectory(location)),
    ...parts.filter(({ link }) => link !== WAL_LINK).map(({ link, now }) => [basename(link), now] as const),
  ]);
  for (const oid of readdirSync(join(fresh, "pg_tblspc"))) needed.delete(oid);
  if (needed.size > 0) throw missingTablespacesError([...needed.values()]);
}

export function isEmptyDirectory(path: string): boolean {
  try {
    return readdirSync(path).length === 0;
  } catch {
    return false;
  }
}
