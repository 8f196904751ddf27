/** Checks that WAL archiving works, and warns about what the restore of a backup needs. */
import { existsSync, readdirSync, statSync } from "node:fs";
import { join } from "node:path";
import { withSubject, failing, type Requirement, type CheckFinding, warning, passing } from "../../requirements.ts";
import { operatorValues } from "../files/operator-arguments.ts";
import type { PostgresOptions } from "../options.ts";
import { canFindProgram } from "./accounts.ts";
import type { CheckedServer } from "./facts.ts";
import { setWithRestart } from "./remedies.ts";

const BACKUP_TOOLS: { name: string; pattern: RegExp; files: string[] }[] = [
  { name: "Barman", pattern: /barman/, files: ["/etc/barman.conf"] },
  { name: "WAL-G", pattern: /wal-g/, files: [] },
  { name: "WAL-E", pattern: /wal-e/, files: [] },
];

/** With the default segment size of 16 MiB, this is 1 GiB of WAL. */
const LARGE_BACKLOG_SEGMENTS = 64;
const ARCHIVER_STALL_MS = 60_000;

/**
 * Reads the archive settings from the configuration files, in the format of `pg_settings`. Returns no settings if the
 * files cannot be read. Another check reports that failure.
 */
export function readArchiveSettings(options: PostgresOptions): CheckedServer["settings"] {
  try {
    const written = operatorValues(options, ["archive_mode", "archive_timeout"]);
    const getValue = (wanted: string) => written.find(({ name }) => name === wanted)?.value.toLowerCase() ?? "0";
    const mode = getValue("archive_mode").replace(/^(?:false|no|0)$/, "off");
    return { archive_mode: mode, archive_timeout: String(Number.parseFloat(getValue("archive_timeout"))) };
  } catch {
    return {};
  }
}

export const ARCHIVE_SETTING_REQUIREMENTS: Requirement<Pick<CheckedServer, "settings" | "options">>[] = [
  {
    code: "archive-timeout",
    line: "archive_timeout",
    must: "a server that archives, or is backed up by pgBackRest, has an `archive_timeout`",
    evaluate({ settings, options }) {
      if (settings["archive_timeout"] !== "0" || (settings["archive_mode"] === "off" && !options.isArchiveListed))
        return [];
      const found = "it is off, so the last hours of a quiet server are in no archive";
      return warning(found, "in postgresql.conf: archive_timeout = '1min'");
    },
  },
  {
    code: "archive-mode",
    line: "archive_mode",
    must: "`archive_mode` is not `always`, unless pgBackRest is the backup tool",
    evaluate({ settings, options }) {
      if (settings["archive_mode"] !== "always" || options.isArchiveListed) return [];
      return warning(
        "it is always: a former primary archives WAL that a failover has given up, and agents close no gap in this archive",
        "in postgresql.conf: archive_mode = 'on'",
      );
    },
  },
];

export const ARCHIVE_REQUIREMENTS: Requirement<CheckedServer>[] = [
  {
    code: "archiving",
    must: "a server with `archive_mode` has a command for it, which keeps up",
    warningSameAs: ["archive-failing"],
    evaluate: checkArchiver,
  },
  {
    code: "archive-programs",
    line: "program of *",
    must: "the server's account finds the programs of `archive_command` and `restore_command`",
    async evaluate({ settings, options }) {
      const names = [...(settings["archive_mode"] === "off" ? [] : ["archive_command"]), "restore_command"];
      const results = names.map(async (name) => {
        // This checks only commands that start with a program name, as most do. Other shell syntax is skipped.
        const program = /^\s*([\w./-]+)(?=\s|$)/.exec(settings[name] ?? "")?.[1];
        if (program === undefined || (await canFindProgram(options, program))) return [];
        return withSubject(
          name,
          warning(`${program} is not there for the server's account`, `install it, or correct ${name}`),
        );
      });
      return (await Promise.all(results)).flat();
    },
  },
  {
    code: "backup-is-standby",
    line: "restoring a backup",
    must: "no backup tool copies `standby.signal`, with which a restored primary stays read-only. pgBackRest does not",
    evaluate({ settings, slots, options }) {
      const traces = [
        settings["archive_command"],
        settings["restore_command"],
        ...slots.map(({ name }) => name),
      ].join();
      const tool = BACKUP_TOOLS.find(
        ({ pattern, files }) => pattern.test(traces) || files.some((file) => existsSync(file)),
      );
      if ((!tool && settings["archive_mode"] === "off") || traces.includes("pgbackrest")) return [];
      return warning(
        `${tool ? `${tool.name} seems to be` : "archive_command is"} set up, and base backups hold standby.signal: a restored server stays read-only`,
        `to use a restored copy as a server of its own: rm ${join(options.dataDirectory, "standby.signal")}, then start it`,
      );
    },
  },
];

function checkArchiver({ settings, isInRecovery, unarchived, archivedMs, options }: CheckedServer): CheckFinding {
  const { archive_mode: mode = "off", archive_command: command, archive_library: library } = settings;
  if (mode === "off") return passing("archive_mode is off");
  if (!command && !library) {
    const found = `archive_mode is ${mode}, and there is no archive_command: pg_wal grows until its disk is full`;
    return failing(found, setWithRestart("archive_mode", "off"));
  }
  // A standby runs no archiver in this mode. The agent archives any segments that are left over there.
  if (isInRecovery && mode !== "always") return passing(`archive_mode is ${mode}, for when it is the primary`);
  const { count, sinceMs } = waitingSegments(options.dataDirectory);
  const remedy = "see the server's error log for what the command says, and run it by hand as the server's account";
  const cost = "pg_wal grows, and no backup can be restored beyond this point";
  if (unarchived !== null) {
    const { segment, failures, since } = unarchived;
    return warning(`${segment} is not copied, the last of ${failures} failures was at ${since}: ${cost}`, remedy);
  }
  // If the command does not exist, the archiver exits without counting a failure in `pg_stat_archiver`.
  if (Date.now() - sinceMs > ARCHIVER_STALL_MS && (archivedMs ?? 0) < sinceMs)
    return warning(`nothing was copied since ${new Date(sinceMs).toISOString()}, and ${count} wait: ${cost}`, remedy);
  if (count < LARGE_BACKLOG_SEGMENTS) return passing(`archive_mode is ${mode}, and no copy has failed`);
  const found = `${count} segments wait to be copied: what a failed server had not copied is missing from a restore`;
  return warning(found, "make archive_command faster, with several copies at a time");
}

/** Returns how many segments wait to be archived, and when the oldest became ready (Infinity if none waits). */
function waitingSegments(dataDirectory: string): { count: number; sinceMs: number } {
  const directory = join(dataDirectory, "pg_wal", "archive_status");
  const ready = readdirSync(directory).filter((file) => file.endsWith(".ready"));
  const times = ready.map((file) => statSync(join(directory, file), { throwIfNoEntry: false })?.mtimeMs ?? Infinity);
  return { count: ready.length, sinceMs: Math.min(...times, Infinity) };
}
