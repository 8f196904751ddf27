/** What administrators and their scripts type on PostgreSQL, after its manual and public reports. */
import { appendFileSync, chmodSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { findRunningPostmaster } from "../../../../agent/engine/postgres/host/postmaster.ts";
import { readProcessTitle } from "../../../../agent/os/processes.ts";
import { type Action, casesFor, EMPTY_DATA_DIRECTORY, type Habit, type Terminal } from "../typing.ts";

const RELOAD = "select pg_reload_conf()";
const STOPPED = /stopp|shut|has failed/i;
/** The server may refuse to start, or its agent may have started it first. */
const START_FAILS = /pg_ctl (?:re)?start/;
const END_REPLICATION = `select pg_terminate_backend(pid) from pg_stat_activity where backend_type in ('walsender', 'walreceiver')`;

function signalPostmaster(signal: NodeJS.Signals): Action {
  return (terminal) => terminal.kill(findRunningPostmaster(terminal.member.dataDirectory)?.pid, signal);
}

function signalProcess(title: RegExp, signal: NodeJS.Signals): Action {
  return (terminal) => {
    const { servers } = terminal.testbed.cluster.host(terminal.member.name);
    terminal.kill(
      servers.find((pid) => title.test(readProcessTitle(pid))),
      signal,
    );
  };
}

function pgCtl(...args: string[]): Action {
  return (terminal) => {
    const { dataDirectory, logFile, socketDirectory } = terminal.member;
    // Debian's wrapper passes the socket directory too.
    const options = args[0] === "start" ? ["-o", `-k ${socketDirectory}`] : [];
    return terminal.run("pg_ctl", ...args, "-D", dataDirectory, "-l", `${logFile}.pg_ctl.log`, ...options);
  };
}

function editFile(name: string, edit: (text: string) => string): Action {
  return (terminal) => writeFileSync(terminal.path(name), edit(readFileSync(terminal.path(name), "utf8")));
}

/** A setting that is changed and reloaded, and later reset. */
function reloaded(name: string, setting: string, value: string, more: Partial<Habit> = {}): Habit {
  const actions = [`alter system set ${setting} = '${value}'`, RELOAD];
  return { name, actions, undo: [`alter system reset ${setting}`, RELOAD], cause: new RegExp(setting), ...more };
}

/** A setting that Interrex owns, so that nobody should have to undo it. */
function overridden(name: string, setting: string, value: string): Habit {
  return { name, actions: [`alter system set ${setting} = '${value}'`, RELOAD] };
}

/** Settings that are changed with a restart. They are undone in the file, because the server may be down. */
function restarted(name: string, settings: Record<string, string>, cause: RegExp): Habit {
  const changes = Object.entries(settings).map(([setting, value]) => `alter system set ${setting} = '${value}'`);
  const lines = new RegExp(`^(?:${Object.keys(settings).join("|")}) = .*\n`, "gm");
  const undo = [editFile("postgresql.auto.conf", (text) => text.replace(lines, ""))];
  return { name, actions: [...changes, pgCtl("restart")], errors: START_FAILS, undo, cause, showsAtStart: true };
}

function removed(name: string, path: string): Habit {
  const remove: Action = (terminal) => rmSync(terminal.path(path), { recursive: true, maxRetries: 5 });
  return {
    name,
    actions: [remove],
    cause: /were deleted|exited when it was started/,
    losesOn: "primary",
    damages: "both",
  };
}

function removeOldWal(terminal: Terminal): void {
  const segments = readdirSync(terminal.path("pg_wal")).filter((name) => /^[0-9A-F]{24}$/.test(name));
  rmSync(terminal.path(`pg_wal/${segments.toSorted()[0]}`));
}

const SIGNALS: Habit[] = [
  { name: "sigterm", actions: [signalPostmaster("SIGTERM")], cause: STOPPED },
  { name: "sigkill", actions: [signalPostmaster("SIGKILL")], cause: STOPPED },
  { name: "sighup", actions: [signalPostmaster("SIGHUP")] },
  { name: "kill-9-backend", actions: [signalProcess(/checkpointer/, "SIGKILL")], cause: STOPPED },
  { name: "kill-wal-process", actions: [signalProcess(/startup|walwriter/, "SIGTERM")], cause: STOPPED },
  { name: "kill-replication", actions: [signalProcess(/walsender|walreceiver/, "SIGTERM")] },
  { name: "stop-fast", actions: [pgCtl("stop", "-m", "fast")], cause: STOPPED },
  { name: "stop-immediate", actions: [pgCtl("stop", "-m", "immediate")], cause: STOPPED },
  { name: "stop-start", actions: [pgCtl("stop"), pgCtl("start")], errors: START_FAILS, cause: STOPPED },
  { name: "restart", actions: [pgCtl("restart")], errors: START_FAILS, cause: STOPPED },
  { name: "restart-smart", actions: [pgCtl("restart", "-m", "smart")], errors: START_FAILS, cause: STOPPED },
];

const STATEMENTS: Habit[] = [
  {
    name: "terminate-all",
    actions: ["select pg_terminate_backend(pid) from pg_stat_activity where pid <> pg_backend_pid()"],
  },
  {
    name: "cancel-all",
    actions: ["select pg_cancel_backend(pid) from pg_stat_activity where pid <> pg_backend_pid()"],
  },
  { name: "promote", actions: ["select pg_promote()"], losesOn: "replica" },
  {
    name: "promote-and-write",
    actions: [pgCtl("promote"), "insert into items select max(id) + 1 from items"],
    losesOn: "replica",
  },
  { name: "pause-replay", actions: ["select pg_wal_replay_pause()"], cause: /pause/ },
  { name: "pause-and-resume", actions: ["select pg_wal_replay_pause()", "select pg_wal_replay_resume()"] },
  {
    name: "drop-slots",
    actions: [
      `select pg_terminate_backend(active_pid, 2000), pg_drop_replication_slot(slot_name) from pg_replication_slots`,
      "select pg_switch_wal()",
      "checkpoint",
    ],
  },
  {
    name: "unused-slot",
    actions: ["select pg_create_physical_replication_slot('forgotten', true)"],
    undo: ["select pg_drop_replication_slot('forgotten')"],
  },
  { name: "backup-mode", actions: ["select pg_backup_start('by hand', true)", "select pg_backup_stop(false)"] },
  { name: "maintenance", actions: ["vacuum full items", "reindex table ledger", "checkpoint"] },
  { name: "long-lock", actions: ["begin", "lock table ledger in access share mode", "lock table ledger", "rollback"] },
  { name: "reset-statistics", actions: ["select pg_stat_reset(), pg_stat_reset_shared('archiver')"] },
];

const SETTINGS: Habit[] = [
  {
    name: "reset-all",
    actions: [
      "alter system reset all",
      ({ member, testbed }) => testbed.sql(member.name, `alter system set own.auto = '${member.name}'`),
      RELOAD,
    ],
  },
  overridden("no-conninfo", "primary_conninfo", ""),
  overridden("wrong-conninfo", "primary_conninfo", "host=127.0.0.1 port=1"),
  overridden("wrong-slot", "primary_slot_name", "missing"),
  reloaded("no-standby-names", "synchronous_standby_names", ""),
  reloaded("any-standby-name", "synchronous_standby_names", "*"),
  reloaded("wrong-standby-name", "synchronous_standby_names", "standby1"),
  reloaded("commit-off", "synchronous_commit", "off"),
  reloaded("read-only", "default_transaction_read_only", "on"),
  reloaded("delay", "recovery_min_apply_delay", "1h", { cause: /delay/ }),
  reloaded("timeouts", "idle_session_timeout", "1s", {
    // The timeout ends the administrator's own session, so the first reload fails.
    errors: /not queryable/,
    undo: ["alter system reset idle_session_timeout", RELOAD, RELOAD],
  }),
  reloaded("archive-off", "archive_command", "false", { needs: { archive: true } }),
  restarted("more-connections", { max_connections: "120" }, /max_connections|stopp|has failed/),
  restarted("fewer-connections", { max_connections: "50" }, /max_connections|stopp|has failed/),
  restarted("missing-library", { shared_preload_libraries: "misspelt" }, /misspelt/),
  restarted("no-hot-standby", { hot_standby: "off" }, /hot_standby/),
  restarted(
    "minimal-wal",
    { wal_level: "minimal", max_wal_senders: "0", archive_mode: "off" },
    /wal_level|max_wal_senders/,
  ),
];

const FILES: Habit[] = [
  {
    name: "no-replication-rule",
    actions: [
      editFile("pg_hba.conf", (text) => text.replaceAll(/^host +replication/gm, "#off $&")),
      RELOAD,
      END_REPLICATION,
    ],
    undo: [editFile("pg_hba.conf", (text) => text.replaceAll("#off ", "")), RELOAD],
    cause: /pg_hba\.conf/,
  },
  {
    name: "misprint-and-restart",
    errors: START_FAILS,
    actions: [(terminal) => appendFileSync(terminal.path("pg_hba.conf"), "host all\n"), pgCtl("restart")],
    undo: [editFile("pg_hba.conf", (text) => text.replace("host all\n", ""))],
    showsAtStart: true,
    cause: /pg_hba\.conf/,
  },
  {
    name: "chmod-and-restart",
    errors: START_FAILS,
    actions: [(terminal) => chmodSync(terminal.path("."), 0o777), pgCtl("restart")],
    undo: [(terminal) => chmodSync(terminal.path("."), 0o700)],
    showsAtStart: true,
    cause: /permissions/,
  },
  {
    name: "no-standby-signal",
    errors: /ENOENT.*standby\.signal|pg_ctl restart/,
    actions: [(terminal) => rmSync(terminal.path("standby.signal")), pgCtl("restart")],
    losesOn: "replica",
  },
  {
    name: "standby-signal",
    errors: START_FAILS,
    actions: [(terminal) => writeFileSync(terminal.path("standby.signal"), ""), pgCtl("restart")],
  },
  {
    name: "remove-pid-file",
    actions: [(terminal) => rmSync(terminal.path("postmaster.pid"))],
    cause: /postmaster\.pid|stopp/,
  },
  { name: "remove-old-wal", actions: ["select pg_switch_wal()", "checkpoint", removeOldWal], damages: "both" },
  removed("remove-control-file", "global/pg_control"),
  removed("remove-databases", "base"),
  EMPTY_DATA_DIRECTORY,
  {
    name: "reset-wal",
    errors: START_FAILS,
    actions: [
      pgCtl("stop", "-m", "immediate"),
      (terminal) => terminal.run("pg_resetwal", "-f", terminal.path(".")),
      pgCtl("start"),
    ],
    losesOn: "primary",
    damages: "both",
  },
  {
    name: "failover-by-hand",
    actions: [pgCtl("stop"), ({ other, testbed }) => testbed.sql(other.name, "select pg_promote()")],
    losesOn: "primary",
  },
];

export const CASES = casesFor("postgres", [...SIGNALS, ...STATEMENTS, ...SETTINGS, ...FILES]);
