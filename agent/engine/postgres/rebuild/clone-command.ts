/** The default command that copies the primary, and the environment variables that every clone command gets. */
import type { Endpoint } from "#shared/domain/messages.ts";
import { copyConninfo } from "../connection/conninfo.ts";
import { withoutTimeouts } from "../connection/session-settings.ts";
import { buildApplicationName, type PostgresOptions } from "../options.ts";
import { readMajorVersion } from "../server/version.ts";
import type { NewTablespace } from "./new-tablespaces.ts";
import { WAL_LINK, type ExternalPart } from "./parts.ts";

/**
 * The default clone command. It uses `--no-sync` because the agent syncs the copy afterwards, whichever command made
 * it.
 */
export const CLONE_COMMAND =
  'pg_basebackup -d "$INTERREX_SOURCE" -D "$INTERREX_TARGET_DIRECTORY" -X stream -c fast --progress --no-password --no-sync $INTERREX_BASEBACKUP_OPTIONS';

/**
 * Parses the last progress line of `pg_basebackup --progress`, such as `4096/81920 kB (5%), 0/1 tablespace`. Returns
 * null if the output has none.
 */
export function parseBasebackupProgress(output: string): { copiedBytes: number; totalBytes: number } | null {
  const last = [...output.slice(-PROGRESS_CHARS).matchAll(/(?<!\S)(\d+)\/\s*(\d+) kB \(/g)].at(-1);
  if (!last) return null;
  const [copiedBytes = 0, totalBytes = 0] = last.slice(1).map((kB) => Number(kB) * 1_024);
  // The total is an estimate from before the copy. WAL written since then is copied too, so it can be exceeded.
  return { copiedBytes, totalBytes: Math.max(copiedBytes, totalBytes) };
}

const PROGRESS_CHARS = 500;

export interface CloneParams {
  upstream: Endpoint;
  options: PostgresOptions;
  /** The new data directory, which exists and is empty. */
  target: string;
  parts: readonly ExternalPart[];
  /**
   * The locations of the primary's tablespaces, by OID. For any that is missing, this server's own location is assumed.
   */
  locations: ReadonlyMap<string, string>;
  added?: readonly NewTablespace[];
}

/** Returns the environment variables for a clone command. */
export function cloneVariables(params: CloneParams): Record<string, string> {
  const { upstream, options, target, parts, locations, added = [] } = params;
  const { binDirectory, replicationUser, passwordFile, applicationName } = options;
  const wal = parts.find(({ link }) => link === WAL_LINK);
  const mapping = parts
    .filter((part) => part !== wal)
    .map(({ link, now, next }) => ({ source: locations.get(link.split("/")[1] ?? "") ?? now, target: next }))
    .concat(added.filter((each) => each.source !== each.target))
    .map((each) => `${escapeMappingPath(each.source)}=${escapeMappingPath(each.target)}`);
  const args = [...(wal ? [`--waldir=${wal.next}`] : []), ...mapping.map((each) => `--tablespace-mapping=${each}`)];
  return {
    PATH: `${binDirectory}:${process.env["PATH"] ?? ""}`,
    INTERREX_TARGET_DIRECTORY: target,
    INTERREX_SOURCE: copyConninfo(upstream, {
      ...options,
      applicationName: buildApplicationName(applicationName, "clone"),
    }),
    INTERREX_SOURCE_HOST: upstream.host,
    INTERREX_SOURCE_PORT: String(upstream.port),
    INTERREX_SOURCE_USER: replicationUser,
    INTERREX_BIN_DIRECTORY: binDirectory,
    ...(wal && { INTERREX_WAL_DIRECTORY: wal.next }),
    ...(mapping.length > 0 && { INTERREX_TABLESPACE_MAPPING: mapping.join("\n") }),
    INTERREX_BASEBACKUP_OPTIONS: args.join("\n"),
    PGOPTIONS: withoutTimeouts(readMajorVersion(options.dataDirectory)),
    ...(passwordFile !== null && { PGPASSFILE: passwordFile }),
  };
}

/** Escapes a path for `pg_basebackup --tablespace-mapping`. */
function escapeMappingPath(path: string): string {
  return path.replaceAll(/([\\=])/g, String.raw`\$1`);
}
