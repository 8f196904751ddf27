/** Whether the log is archived as it should be, and what a restore of a backup needs. */
import { existsSync, readdirSync, statSync } from "node:fs";
import { join } from "node:path";
import type { EngineCheck } from "../../engine.ts";
import { failing, warning, well } from "../../check-result.ts";
import type { Owner } from "../host/programs.ts";
import type { PostgresOptions } from "../options.ts";
import { findsProgram } from "./accounts.ts";
import type { ServerFacts } from "./facts.ts";
import { settingAtStart } from "./remedies.ts";

const TOOLS: { name: string; words: RegExp; files: string[] }[] = [
  { name: "Barman", words: /barman/, files: ["/etc/barman.conf"] },
  { name: "WAL-G", words: /wal-g/, files: [] },
  { name: "WAL-E", words: /wal-e/, files: [] },
];

/** Usually a gibibyte of log. */
const MANY_WAITING = 64;
const LONG_MS = 60_000;

export async function archiveChecks(facts: ServerFacts, owner: PostgresOptions): Promise<EngineCheck[]> {
  const { archive_mode: mode, archive_command, restore_command } = facts.settings;
  const commands = { ...(mode !== "off" && { archive_command }), restore_command };
  const programs = Object.entries(commands).map(([name, command]) => checkProgram(owner, name, command ?? ""));
  return [
    checkArchiver(facts, owner.dataDirectory),
    ...(await Promise.all(programs)).flat(),
    // The check of pgBackRest has its own.
    ...(owner.isArchiveListed === true ? [] : checkSettings(facts)),
    ...checkBackups(facts, owner.dataDirectory),
  ];
}

function checkSettings({ settings }: ServerFacts): EngineCheck[] {
  const { archive_mode: mode = "off", archive_timeout: timeout } = settings;
  const checks: EngineCheck[] = [];
  if (mode !== "off" && timeout === "0") {
    const harm = "it is off, so the last hours of a quiet server are in no archive";
    checks.push(warning("archive_timeout", harm, "in postgresql.conf: archive_timeout = '1min'"));
  }
  if (mode === "always") {
    const harm =
      "it is always: a former primary archives WAL that a failover has given up, and agents close no gap in this archive";
    checks.push(warning("archive_mode", harm, "in postgresql.conf: archive_mode = 'on'"));
  }
  return checks;
}

/** Checks only a command that is a program with its arguments, as most are. */
async function checkProgram(owner: Owner, name: string, command: string): Promise<EngineCheck[]> {
  const program = /^\s*([\w./-]+)(?=\s|$)/.exec(command)?.[1];
  if (program === undefined || (await findsProgram(owner, program))) return [];
  const found = `${program} is not there for the server's account`;
  return [warning(`program of ${name}`, found, `install it, or correct ${name}`)];
}

function checkArchiver(facts: ServerFacts, dataDirectory: string): EngineCheck {
  const name = "archiving";
  const { archive_mode: mode = "off", archive_command: command = "", archive_library: library = "" } = facts.settings;
  if (mode === "off") return well(name, "archive_mode is off");
  if (command === "" && library === "") {
    return failing(
      name,
      `archive_mode is ${mode}, and there is no archive_command: pg_wal grows until its disk is full`,
      settingAtStart("archive_mode", "off"),
    );
  }
  // The agent archives what is left over on a standby.
  if (facts.isInRecovery && mode !== "always") return well(name, `archive_mode is ${mode}, for when it is the primary`);
  const { count, sinceMs } = waitingSegments(dataDirectory);
  const remedy = "see the server's error log for what the command says, and run it by hand as the server's account";
  const cost = "pg_wal grows, and no backup can be restored beyond this point";
  if (facts.unarchived !== null) {
    const { segment, failures, since } = facts.unarchived;
    return warning(name, `${segment} is not copied, the last of ${failures} failures was at ${since}: ${cost}`, remedy);
  }
  // If the command does not exist, the archiver ends without counting a failure.
  if (Date.now() - sinceMs > LONG_MS && (facts.archivedMs ?? 0) < sinceMs) {
    return warning(
      name,
      `nothing was copied since ${new Date(sinceMs).toISOString()}, and ${count} wait: ${cost}`,
      remedy,
    );
  }
  if (count < MANY_WAITING) return well(name, `archive_mode is ${mode}, and no copy has failed`);
  const found = `${count} segments wait to be copied: what a failed server had not copied is missing from a restore`;
  return warning(name, found, "make archive_command faster, with several copies at a time");
}

/** How many segments wait, and since when the first of them does. */
function waitingSegments(dataDirectory: string): { count: number; sinceMs: number } {
  const directory = join(dataDirectory, "pg_wal", "archive_status");
  const ready = readdirSync(directory).filter((file) => file.endsWith(".ready"));
  const times = ready.map((file) => statSync(join(directory, file), { throwIfNoEntry: false })?.mtimeMs ?? Infinity);
  return { count: ready.length, sinceMs: Math.min(...times, Infinity) };
}

/** A restored copy of a primary starts as a standby, and waits for an upstream. */
function checkBackups({ settings, slots }: ServerFacts, dataDirectory: string): EngineCheck[] {
  const words = [settings["archive_command"], settings["restore_command"], ...slots.map((slot) => slot.name)].join(
    "\n",
  );
  const tool = TOOLS.find((each) => each.words.test(words) || each.files.some((file) => existsSync(file)));
  const isArchiving = settings["archive_mode"] !== "off";
  // pgBackRest leaves the file out.
  if ((!tool && !isArchiving) || words.includes("pgbackrest")) return [];
  return [
    warning(
      "restoring a backup",
      `${tool ? `${tool.name} is` : "archive_command is"} set up, and base backups hold standby.signal: a restored server stays read-only`,
      `to use a restored copy as a server of its own: rm ${join(dataDirectory, "standby.signal")}, then start it`,
    ),
  ];
}
