/** `backup restore` and `backup verify --here`, which work on this host and need no coordinator. */
import { resolve } from "node:path";
import { ENGINES } from "#shared/domain/engines.ts";
import type { EngineName } from "#shared/domain/position.ts";
import {
  formatRecoveryTime,
  RECOVERY_STEPS,
  type RecoveryFlags,
  type RecoveryTarget,
  type RecoveryTask,
} from "#shared/domain/recovery.ts";
import { failure, usageFailure, toRecoveryFailure } from "../failure.ts";
import { startProgress } from "../progress.ts";
import { renderChosen, renderRestored, renderVerified } from "../render/recovery.ts";
import { type Session, writeJson } from "../session.ts";
import type { CommandCall, CommandSpec, OptionSpec } from "./command.ts";
import { optionText, optionTime, parseValue } from "./operands.ts";
import { loadRecovery } from "./process.ts";
import { sanitize } from "#shared/domain/sanitize.ts";

const USAGE = "backup restore --to TIME|latest --into DIR, or backup verify --here; `rex help backup restore` has more";
/** How often progress within one step is logged when standard error is not a terminal. */
const LOG_EVERY_MS = 30_000;

export const RECOVERY_OPTIONS: OptionSpec[] = [
  { flags: "--to <time>", summary: "restore: all that committed before this time, or `latest`" },
  {
    flags: "--into <dir>",
    summary: "restore: a new or empty directory. verify --here: where its scratch directory is made",
  },
  { flags: "--here", summary: "verify: on this host, without a coordinator" },
  { flags: "--backup <label>", summary: "begin with this backup, and not with the newest that leads to the time" },
  { flags: "--agent-config <file>", summary: "says where the backups are (default /etc/interrex/agent.toml)" },
  { flags: "--stanza <name>", summary: "on a spare host: pgBackRest's stanza" },
  { flags: "--pgbackrest-config <file>", summary: "its configuration, if that is not in the usual place" },
  { flags: "--from <dir>", summary: "on a spare host: the members' backup_directory" },
  { flags: "--unpack-command <command>", summary: "on a spare host: their backup_restore_command" },
  {
    flags: "--restore-command <command>",
    summary: "PostgreSQL without pgBackRest: fetches WAL (default: the member's)",
  },
  { flags: "--timeline <n>", summary: "PostgreSQL: the timeline to follow, where the archive has several histories" },
  { flags: "--engine <word>", summary: "postgres, mariadb or mysql, where the backup does not show it" },
  { flags: "--bin-directory <dir>", summary: "the server's programs, if they are not where packages put them" },
  { flags: "--server-config <file>", summary: "settings that the data needs, such as keys and libraries" },
  { flags: "--run-as <account>", summary: "as root: the account that the server runs as" },
  { flags: "--user <name>", summary: "a superuser of the backup" },
];

export const RESTORE_HELP: Pick<CommandSpec, "operands" | "summary" | "details" | "example"> = {
  operands: "restore",
  summary: "recover a copy of the database as it was at a time, on this host",
  details: [
    "It chooses the backup, checks that the archive leads from there to TIME, replays it, and leaves a server on a private",
    "socket in DIR. The dataservice and its archive stay as they are, and no coordinator is needed. It ends with the last",
    "transaction that it applied, and the commands that connect, copy a table back, or make a new dataservice.",
    "",
    "TIME   is written as `ls`, `events` or your logs print it: '2026-03-14 09:26:53 CET', 2026-03-14T08:26:53Z, '15min ago'. Without a zone it is in UTC. `latest` is the end of the archive.",
    "member   Run it as root, or as the server's account: agent.toml supplies the rest.",
    "spare host   Install the same server, and give --stanza (pgBackRest) or --from (any other tool).",
    "",
    "After a failure or Ctrl-C there is no server, and DIR is empty or gone.",
  ],
  example: "rex backup restore --to '2026-03-14 09:26 CET' --into /var/tmp/recovered",
};

/**
 * Whether the command is `backup restore` or `backup verify --here`, which run on this host. Throws a Failure if any
 * other `backup` command is given one of their options, which it would ignore.
 */
export function isLocal({ operands: [word], options }: CommandCall): boolean {
  if (word === "restore" || (word === "verify" && options["here"] === true)) return true;
  const other = Object.keys(options).find((name) => RECOVERY_OPTIONS.some(({ flags }) => matchesFlag(name, flags)));
  if (other === undefined) return false;
  throw usageFailure(`${toFlag(other)} belongs to 'backup restore' or 'backup verify --here'`, USAGE);
}

export async function runLocally(call: CommandCall, session: Session): Promise<void> {
  const flags = parseRecoveryFlags(call);
  const { to, into } = flags;
  if (call.operands[0] === "verify") {
    const verified = await runWithProgress(session, to, async (task) => (await loadRecovery()).verifyMain(flags, task));
    return session.json ? writeJson(session, verified) : session.screen.write(renderVerified(verified));
  }
  if (to === undefined || into === undefined)
    throw usageFailure(`${to === undefined ? "--to" : "--into"} is missing`, USAGE);
  const restored = await runWithProgress(session, to, async (task) =>
    (await loadRecovery()).restoreMain({ ...flags, to, into }, task),
  );
  if (session.json) writeJson(session, { toWallMs: to === "latest" ? null : to, ...restored });
  else session.screen.write(renderRestored(restored, to));
}

function parseRecoveryFlags(call: CommandCall): RecoveryFlags {
  const [word, extra] = call.operands;
  if (extra !== undefined) {
    const detail = `'${extra}' is not understood after 'backup ${word}'`;
    if (call.options["to"] === undefined) throw usageFailure(detail, USAGE);
    throw failure("usage", detail, "put a time that has spaces in quotes: --to '2026-03-14 09:26 CET'");
  }
  for (const [name, value] of Object.entries(call.options)) {
    if (value === "") throw usageFailure(`${toFlag(name)} is empty`, USAGE);
    if (!RECOVERY_OPTIONS.some(({ flags }) => matchesFlag(name, flags)))
      throw usageFailure(`${toFlag(name)} does not apply to 'backup ${word}' on this host`, USAGE);
  }
  const text = (name: string) => optionText(call, name);
  const path = (name: string) => {
    const typed = text(name);
    if (typed?.startsWith("~")) throw failure("usage", `${toFlag(name)} is '${typed}'`, "write the whole path");
    return typed === undefined ? undefined : resolve(typed);
  };
  const [engine, timeline] = [text("engine")?.toLowerCase(), text("timeline")];
  if (engine !== undefined && !Object.hasOwn(ENGINES, engine))
    throw failure("usage", `--engine is '${engine}'`, "give postgres, mariadb or mysql");
  if (text("stanza") !== undefined && (text("from") ?? text("unpackCommand") ?? text("restoreCommand")) !== undefined)
    throw failure(
      "usage",
      "--stanza cannot be combined with --from, --unpack-command or --restore-command",
      "give the options of only one backup tool",
    );
  return {
    to: parseRecoveryTarget(call),
    into: path("into"),
    backup: text("backup"),
    agentConfig: path("agentConfig"),
    stanza: text("stanza"),
    pgbackrestConfig: path("pgbackrestConfig"),
    from: path("from"),
    unpackCommand: text("unpackCommand"),
    restoreCommand: text("restoreCommand"),
    timeline: timeline === undefined ? undefined : parseValue("count", timeline, "--timeline"),
    engine: engine as EngineName | undefined,
    binDirectory: path("binDirectory"),
    serverConfig: path("serverConfig"),
    runAs: text("runAs"),
    user: text("user"),
  };
}

function parseRecoveryTarget(call: CommandCall): RecoveryTarget | undefined {
  const typed = optionText(call, "to") ?? "";
  if (typed.trim().toLowerCase() === "latest") return "latest";
  const nowMs = Date.now();
  const wallMs = optionTime(call, "to", { nowMs });
  if (wallMs === undefined) return undefined;
  if (wallMs > nowMs) {
    const remedy = "a time without a zone is in UTC: add yours, or give `latest`";
    throw failure("usage", `--to is '${typed}', and ${formatRecoveryTime(wallMs)} is in the future`, remedy);
  }
  // Servers print commit times in microseconds, so the digits after the milliseconds are kept as a fraction.
  return wallMs + Number(`0.${/:\d\d:\d\d[.,]\d{3}(\d{1,3})/.exec(typed)?.[1] ?? 0}`);
}

/**
 * Runs `work` with a progress display, and aborts it on Ctrl-C or SIGHUP. Nothing is written to standard output
 * meanwhile, because a closed pipe would end this process with status 0.
 */
async function runWithProgress<T>(
  session: Session,
  to: RecoveryTarget | undefined,
  work: (task: RecoveryTask<AbortSignal>) => Promise<T>,
) {
  const hangUp = new AbortController();
  const onHangUp = () => hangUp.abort();
  const signal = AbortSignal.any([session.signal, hangUp.signal]);
  let [label, step, loggedMs] = ["", "", 0];
  using progress = startProgress(session, () => label);
  const note = (line: string) => {
    progress.clear();
    if (!session.json) session.screen.note(`${sanitize(line)}\n`);
  };
  const onProgress: RecoveryTask<AbortSignal>["onProgress"] = (update) => {
    label = sanitize([RECOVERY_STEPS[update.step], update.detail].filter(Boolean).join(": "));
    if (session.screen.isNoteTerminal || (update.step === step && performance.now() - loggedMs < LOG_EVERY_MS)) return;
    [step, loggedMs] = [update.step, performance.now()];
    note(label);
  };
  note(
    typeof to === "number"
      ? `RECOVERING WHAT COMMITTED BEFORE ${formatRecoveryTime(to)}`
      : "RECOVERING TO THE END OF THE ARCHIVE",
  );
  process.once("SIGHUP", onHangUp);
  try {
    return await work({ signal, onProgress, onChosen: (backup) => note(renderChosen(backup)) });
  } catch (error) {
    const known = toRecoveryFailure(error);
    if (known) throw known;
    if (signal.aborted) throw failure("interrupted", "the recovery was interrupted", "no server and no files are left");
    throw error;
  } finally {
    process.off("SIGHUP", onHangUp);
  }
}

function toFlag(name: string): string {
  return `--${name.replaceAll(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`)}`;
}

function matchesFlag(name: string, flags: string): boolean {
  return flags.split(" ")[0] === toFlag(name);
}
