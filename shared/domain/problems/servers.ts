/**
 * Problems that an agent reports about its server. The conditions in `agent/engine/conditions.ts` are not listed here,
 * because the agent sends their texts.
 */
import { NOT_LOWER_ON_STANDBYS } from "../engines.ts";
import { formatErrant } from "../errant.ts";
import { parseSyncStandbyCount } from "../standby-names.ts";
import { joinWithAnd, type Remedy, rex, defineRows, advise, withFullStop, type Severity } from "./declare.ts";

const SERVER_EXAMPLE = {
  member: "db2",
  isPrimary: false as boolean,
  engine: "PostgreSQL",
  log: "WAL",
  /** `said`, `names` and `advice` are the `detail`, `names` and `remedy` of the agent's `ProblemReport`. */
  said: "...",
  names: [] as readonly string[],
  advice: "",
};
/** Set if `auto_rebuild` will fix the problem. */
type AutoRebuildFacts = { isAutomatic?: boolean };
/** Set if the server does not respond or its disk is completely full, so that it cannot purge its binary logs. */
type StuckServerFacts = { isStuck?: boolean };
export type ServerProblemFacts = typeof SERVER_EXAMPLE &
  AutoRebuildFacts &
  StuckServerFacts &
  SyncReplicaFacts & { primary?: string };
const serverRow = defineRows<ServerProblemFacts>(SERVER_EXAMPLE);
const MARIADB = { engine: "MariaDB", log: "binary log" };

/**
 * Set if a clone would be refused, because commits wait for `syncK` replicas and too few would be left without this
 * one.
 */
type SyncReplicaFacts = { syncK?: number; syncOnLoss?: string };

/**
 * Builds the commands that repair a replica. If commits would wait for it meanwhile, they turn synchronous durability
 * off before the repair and on again after it. The replica cannot take over in its present state, so commits lose no
 * protection by that.
 */
export function buildRepairCommands(
  member: string,
  how: "recover" | "provision",
  { syncK, syncOnLoss }: SyncReplicaFacts,
): Remedy {
  const repair = rex(`datasource ${member} ${how}`);
  if (syncK === undefined) return repair;
  const restore = rex(`set durability sync ${syncK}${syncOnLoss === "degrade" ? " degrade" : ""}`);
  return advise`${rex("set durability async")} so that commits do not wait for ${member}, then ${repair}, then ${restore}`;
}

const VACUUM_EXAMPLE = "Run `vacuumdb --all ...` on its host, as the server's account.";

const hasWal = ({ log }: ServerProblemFacts): boolean => log === "WAL";

/** The severity of a problem that keeps clients from writing if the member is the primary. */
const criticalOnPrimary = ({ isPrimary }: ServerProblemFacts): Severity => (isPrimary ? "critical" : "warning");

function freeSpaceRemedy(facts: ServerProblemFacts): string {
  const makeRoom = "Free space there: enlarge the file system, or remove files that are not the server's.";
  if (hasWal(facts)) return `${makeRoom} If archiving fails, repair that. Never delete files in pg_wal.`;
  return facts.isStuck === true
    ? `${makeRoom} Never delete binary logs yourself: the server can purge them when it answers and a few MiB are free.`
    : `${makeRoom} \`PURGE BINARY LOGS TO 'FILE'\` removes the binary logs before FILE. Keep those that a replica or a backup still needs. Never delete these files yourself.`;
}

/** The texts of a problem whose whole message comes from the agent. */
export const AS_REPORTED = {
  detail: ({ member, said }: ServerProblemFacts) => `${member}: ${said}`,
  remedy: ({ advice }: ServerProblemFacts) => advice,
};

export const SERVER_PROBLEMS = {
  "disk-full": serverRow({
    detail: ({ member, said }) => withFullStop(`A disk of ${member} is full: ${said}`),
    remedy: freeSpaceRemedy,
    severity: criticalOnPrimary,
    note: "PostgreSQL stops when it cannot write WAL, and writes on MariaDB and MySQL hang until up to a minute after there is room. In AUTOMATIC a primary without any space is replaced, if the others have some. An agent that cannot write its state obeys no command. An unused replication slot may be holding WAL back.",
  }),
  "data-missing": serverRow({
    detail: ({ member, said }) => `The data of ${member} is not there: ${said} does not exist.`,
    remedy: () =>
      "Mount its volume. If the data is lost for good, make that an empty directory of the server's account.",
    severity: "warning",
    note: "The agent and the connector of that host run meanwhile. In AUTOMATIC the member returns with its data. `ls` says how to fill an empty directory.",
  }),
  "data-deleted": serverRow({
    detail: ({ member, isPrimary }) =>
      `The server of ${member} runs, but files that it needs were deleted.${isPrimary ? "" : " It gets no readers."}`,
    remedy: (facts) =>
      facts.isPrimary
        ? advise`If no replica is up to date, dump what you can first. Then run ${rex(`datasource ${facts.member} fail`)}.`
        : advise`Run ${buildRepairCommands(facts.member, "provision", facts)}.`,
    severity: criticalOnPrimary,
    note: "It cannot start again.",
  }),
  "disk-low": serverRow({
    detail: ({ member, said }) => `A disk of ${member} is nearly full: ${said}`,
    remedy: freeSpaceRemedy,
    severity: "warning",
    note: "Less than 5 % and 2 GiB are free.",
  }),
  "archive-failing": serverRow({
    detail: ({ member, said }) => `${member} does not archive its WAL: ${said}.`,
    remedy: () => "Its server's error log says why archive_command fails. Run it by hand as the server's account.",
    severity: "warning",
    note: "pg_wal grows, and no backup can be restored beyond that segment. It is reported after 45 seconds. If it names a file in keep_directory, the agent has run the command.",
  }),
  "archive-lacks-wal": serverRow({
    detail: ({ member, said }) =>
      `The WAL archive has a gap: restore_command on ${member} does not find ${said}. A recovery from an earlier backup ends there.`,
    remedy: () =>
      "If a former primary is down, start its agent, which archives what it still has. Otherwise check archive_command and restore_command, and take a backup.",
    severity: "warning",
    note: 'Without backup_tool = "pgbackrest" the agent can only ask for samples. The problem ends when the segment is found, with the next good backup, or after 26 hours.',
  }),
  "archive-foreign-timeline": serverRow({
    detail: ({ member, said }) =>
      `The WAL archive holds timeline ${said}, which is newer than that of the primary ${member}. A restore of the latest timeline follows it, and lacks what the dataservice has written since.`,
    remedy: () =>
      advise`Stop the server that archives it, usually a test restore. Then ${rex("switch")} moves the dataservice to a higher timeline. Run test restores with archive_mode = off.`,
    severity: "warning",
    note: "The cause is usually a test restore that archives. No failover or switch reuses that timeline.",
  }),
  /**
   * `names` contains "expired" once the certificate has expired, and "not-loaded" if the file holds a different
   * certificate from the one that the server presents.
   */
  "certificate-ends": serverRow({
    detail: ({ member, said, names }) =>
      names.includes("expired")
        ? `The server certificate of ${member} has expired: ${said}. Clients and replicas that verify it are refused.`
        : `The server certificate of ${member} expires: ${said}. Then clients and replicas that verify it are refused.`,
    remedy: ({ member, names }) =>
      names.includes("not-loaded")
        ? `Run \`select pg_reload_conf()\` on ${member}. If this problem stays, its error log says why it cannot load the certificate or its key.`
        : `Renew it, and run \`select pg_reload_conf()\` on ${member}.`,
    severity: "warning",
    note: "Once it has expired, readers and a failover prefer another member, and a switch to it needs `--force`.",
  }),
  /** `names`: the pid of the postmaster, while a smart shutdown waits for sessions. */
  "server-stopping": serverRow(
    {
      detail: ({ member, said }) => `The server of ${member} is being stopped: ${said}. New connections wait.`,
      remedy: ({ member, names: [pid] }) =>
        pid === undefined
          ? ""
          : `A shutdown cannot be cancelled. To end the sessions now, run \`kill -INT ${pid}\` on ${member}.`,
      severity: criticalOnPrimary,
      note: "Next time `switch` first, or run `restart --rolling`.",
    },
    { said: "it waits for 3 sessions to end", names: ["4711"] },
  ),
  /** `names`: the pid of the postmaster. */
  "hot-standby-off": serverRow(
    {
      detail: ({ member }) => `The server of ${member} was started with hot_standby = off, so it answers nobody.`,
      remedy: ({ member, names: [pid] }) =>
        `Run \`kill -INT ${pid}\` on ${member}: its agent sets hot_standby = on when it starts the server.`,
      severity: "warning",
      note: "PostgreSQL. It cannot take over.",
    },
    { names: ["4711"] },
  ),
  "lock-file-missing": serverRow({
    detail: ({ member }) =>
      `The postmaster.pid of ${member} was deleted. Its server stops when it notices that, within a minute.`,
    remedy: () => "Wait for that, and do not start another server in its data directory.",
    severity: "warning",
    note: "PostgreSQL. It is then treated like any server that has crashed. Until then a switch fails.",
  }),
  "start-failed": serverRow({
    detail: ({ member, said }) => withFullStop(`The server of ${member} exited when it was started: ${said}`),
    remedy: () => "Correct that first. Its error log says more.",
    severity: "warning",
    note: "The message is from the server's error log. It stays until the server runs again.",
  }),
  /** `said`: the variable, on MariaDB and MySQL. `names`: "overridden" if the default of a role or database allows writes. */
  "read-only-default": serverRow(
    {
      detail: ({ member, isPrimary, said }) =>
        `${said || "default_transaction_read_only"} is on in the configuration of ${member}, so clients that do not override it ${isPrimary ? "cannot write" : "could not write if it became the primary"}.`,
      remedy: (facts) =>
        hasWal(facts)
          ? `Run \`ALTER SYSTEM SET default_transaction_read_only = off\` and \`SELECT pg_reload_conf()\` on ${facts.member}.`
          : `Run \`SET GLOBAL ${facts.said} = OFF\` on ${facts.member}, and remove it from its option files. Sessions that began meanwhile must reconnect.`,
      severity: (facts) => (facts.names.includes("overridden") ? "warning" : criticalOnPrimary(facts)),
      note: "A replica is read-only without this setting. It causes no failover. It is only a warning if a role or database turns it off. One that turns it on is not reported.",
    },
    { said: "" },
  ),
  "storage-read-only": serverRow(
    {
      detail: ({ member }) => `${member} refuses all writes, because it was started with innodb_read_only.`,
      remedy: ({ member }) => `Remove innodb_read_only from the option files of ${member}, and restart its server.`,
      severity: "critical",
      note: "MariaDB and MySQL. It causes no failover.",
    },
    { member: "db1" },
  ),
  "wraparound-near": serverRow(
    {
      detail: ({ member, said }) => `${member} will refuse writes to prevent a wraparound: ${said}.`,
      remedy: AS_REPORTED.remedy,
      severity: "warning",
      note: "PostgreSQL. Reported from an age of one billion transactions or multixacts, or later if autovacuum is set to begin later. It names a session, prepared transaction or slot that holds VACUUM back. An old session's temporary table can do so too, and is not named.",
    },
    { member: "db1", said: "the database shop has 900 million transaction ids left", advice: VACUUM_EXAMPLE },
  ),
  /** `names`: the kind of id. */
  wraparound: serverRow(
    {
      detail: ({ member, said, names }) =>
        `${member} refuses ${names.includes("multixact") ? "writes that share a row lock, as foreign keys do," : "all writes"} to prevent a wraparound: ${said}.`,
      remedy: ({ advice }) => `${advice} A switch or failover does not help: the replicas have the same data.`,
      severity: "critical",
      note: "PostgreSQL. It causes no failover. Do not use VACUUM FULL or single-user mode. Autovacuum then needs up to a minute for template0.",
    },
    { member: "db1", said: "the database shop has no transaction ids left", advice: VACUUM_EXAMPLE },
  ),
  "no-connection-free": serverRow({
    detail: ({ member, said, engine }) => `${engine} on ${member} has no free connection: ${said}`,
    remedy: () => "Terminate sessions that nobody needs, or raise max_connections with its next restart.",
    severity: criticalOnPrimary,
    note: "New clients are refused.",
  }),
  "login-refused": serverRow({
    detail: ({ member, said }) => `The server of ${member} refuses its agent's login: ${said}`,
    remedy: (facts) => `${adviseOnLogin(facts)} Clients are served meanwhile.`,
    severity: "warning",
    note: "The agent cannot read enough of the server's state to manage it.",
  }),
  "question-refused": serverRow({
    detail: ({ member, said }) => withFullStop(`The server of ${member} refuses its agent's queries: ${said}`),
    remedy: (facts) => {
      // These classes of SQLSTATE are lack of resources, I/O errors and damaged data, which no privilege cures.
      if (/^(?:53|58|XX)\w{3} /.test(facts.said)) return "Its server's error log says more.";
      return hasWal(facts)
        ? "The agent's role must be a superuser. Clients are served meanwhile."
        : "`rex agent --check` on its host names the privileges that the agent's account lacks. Clients are served meanwhile.";
    },
    severity: "warning",
    note: "The agent cannot read enough of the server's state to manage it.",
  }),
  "not-streaming": serverRow({
    detail: ({ member, said, log }) => withFullStop(`${member} does not receive the ${log}: ${said}`),
    remedy: ({ member, names }) => {
      if (names.includes("by-hand"))
        return `In AUTOMATIC the agent then starts it again. For longer work, first run \`replicator ${member} offline\`.`;
      if (names.includes("lock"))
        return "Find the dump or backup that holds the lock in `SHOW PROCESSLIST` there, and wait for it or end it.";
      return names.includes("delay")
        ? "Wait for its delay to pass. In AUTOMATIC it then returns by itself."
        : "Its server's error log says more.";
    },
    severity: "warning",
    note: "Its data grows old. A failover to it could lose writes.",
  }),
  /** `names`: the settings that are lower than the primary's. */
  "replay-paused": serverRow({
    detail: ({ member, said, log }) => `${member} receives the ${log} and does not apply it: ${said}`,
    remedy: (facts) => {
      const { member, names } = facts;
      if (!hasWal(facts)) return `Unless a backup is running there, run \`START REPLICA SQL_THREAD\` on ${member}.`;
      return names.length > 0
        ? `Give ${member} at least the primary's values, and restart its server.`
        : `Run \`select pg_wal_replay_resume()\` on ${member}.`;
    },
    severity: "warning",
    note: "Its data grows old, and a switch to it is refused. The message says if a setting is lower than the primary's. On MariaDB and MySQL the SQL thread is stopped.",
  }),
  /**
   * `names`: the settings. Their values are not reported, so the remedy cannot tell whether a value is being raised.
   */
  "restart-pending": serverRow({
    detail: ({ member, said, names }) =>
      names.length === 0 && said.startsWith("/")
        ? `The server of ${member} still runs the old binary after a package update: ${said}`
        : `Settings of ${member} wait for a restart of its server: ${said}`,
    remedy: ({ isPrimary, names }) => {
      const required = isPrimary ? names.filter((name) => NOT_LOWER_ON_STANDBYS.includes(name)) : [];
      const first = `If you raise ${joinWithAnd(required)}, do so on every replica first: one with less than its primary stops replaying WAL. `;
      return advise`${required.length === 0 ? "" : first}Run ${rex("restart --rolling --pending")}: no client is refused meanwhile.`;
    },
    severity: "info",
    note: "Until then it runs with the old values. A program that a package has replaced is reported in the same way.",
  }),
  /** `names`: the settings. */
  "config-overridden": serverRow(
    {
      detail: ({ member, names }) => `${member} overrides the value that \`rex config\` gives ${joinWithAnd(names)}.`,
      remedy: ({ engine, names }) => {
        const reset = engine === "PostgreSQL" ? "ALTER SYSTEM RESET" : "RESET PERSIST IF EXISTS";
        const lines = "the server's own configuration sets it after the lines of `rex config`, delete it there.";
        if (engine === "MariaDB") return `Where ${lines}`;
        return `Run ${joinWithAnd(names.map((name) => `\`${reset} ${name}\``))} on that server. If ${lines}`;
      },
      severity: "warning",
      note: "To keep the override, run `config allow-difference NAME`.",
    },
    { names: ["work_mem"] },
  ),
  "promise-missing": serverRow({
    detail: ({ member, said }) => `${member} had to stop writing: ${said}.`,
    remedy: () =>
      "Start the agents of the members that are named. While the coordinator is unreachable, the primary may write only if every member that could replace it answers.",
    severity: "critical",
    note: "Clients cannot write. It reached neither the coordinator nor every member that could replace it.",
  }),
  "commits-released": serverRow({
    detail: ({ member, said }) => `${member} has commits that no replica may have: ${said}.`,
    remedy: () => "Bring the replicas back. Commits wait for them again when they have caught up.",
    severity: "warning",
    note: "`rex agent continue --without` has released them while the coordinator was unreachable. The problem ends when the coordinator has lowered the sync set itself.",
  }),
  /** `names`: the standbys in that setting. */
  "own-standby-names": serverRow({
    detail: ({ member, said }) =>
      `Commits on ${member} hang whenever it is the primary: its synchronous_standby_names is ${said}, and no other member has such a name.`,
    remedy: ({ said }) =>
      advise`Run \`ALTER SYSTEM SET synchronous_standby_names = ''\` and \`SELECT pg_reload_conf()\` there. For synchronous commits run ${rex(`set durability sync ${parseSyncStandbyCount(said) || 1}`)} instead.`,
    severity: criticalOnPrimary,
    note: "Writers hang, now or after the next failover.",
  }),
  /** `names`: the variable, and for how many replicas a commit waits. */
  "own-semi-sync": serverRow(
    {
      detail: ({ member, said }) =>
        `Commits on ${member} hang or time out whenever it is the primary: ${said}, and the replicas of an asynchronous dataservice acknowledge nothing.`,
      remedy: ({ names: [variable = "", k = "1"] }) =>
        advise`Run \`SET GLOBAL ${variable} = 0\` there. For synchronous commits run ${rex(`set durability sync ${k}`)} instead.`,
      severity: criticalOnPrimary,
      note: "MariaDB and MySQL. After its timeout the server commits without a replica.",
    },
    { ...MARIADB, said: "rpl_semi_sync_master_enabled is 1", names: ["rpl_semi_sync_master_enabled", "1"] },
  ),
  "slot-let-go": serverRow({
    detail: ({ member, said }) =>
      `${member} has dropped the replication slot of a member that is away or far behind: ${said}`,
    remedy: ({ isAutomatic }) =>
      isAutomatic === true
        ? "Once it is back, it is rebuilt automatically if it needs that and its host allows it."
        : advise`Once it is back, ${rex("recover")} makes it a replica again, with a rebuild if necessary.`,
    severity: "warning",
    note: "That member must probably be rebuilt.",
  }),
  "slot-refused": serverRow({
    detail: ({ member, said }) => `${member} cannot create a replication slot for another member: ${said}`,
    remedy: ({ member }) => `Raise max_replication_slots on ${member}; replication continues without a slot meanwhile.`,
    severity: "warning",
    note: "If that member is away for long, it must be rebuilt.",
  }),
  /** `names`: the slot. */
  "slot-holds-log": serverRow(
    {
      detail: ({ member, said }) => `An unused replication slot is filling the disk of ${member}: ${said}`,
      remedy: ({ names: [slot] }) => `Run \`SELECT pg_drop_replication_slot('${slot}')\` there.`,
      severity: "warning",
      note: "Before you drop the slot, check that no backup tool or subscriber needs it.",
    },
    { names: ["backup"] },
  ),
  /** `names`: the slot. */
  "slot-consumer-lags": serverRow(
    {
      detail: ({ member, said }) =>
        `A connected consumer confirms too little, and is filling the disk of ${member}: ${said}`,
      remedy: ({ names: [slot] }) =>
        `Repair the consumer. Or stop it, and run \`SELECT pg_drop_replication_slot('${slot}')\` there.`,
      severity: "warning",
      note: "Its slot holds back more WAL than the disk has free. If you drop the slot, the consumer misses changes.",
    },
    { names: ["cdc"] },
  ),
  /** `names`: the session whose query to cancel, if one is known. */
  "global-lock": serverRow(
    {
      detail: ({ member, said }) => `Clients of ${member} are blocked by a global lock or a flush of tables: ${said}`,
      remedy: ({ names: [session] }) =>
        session === undefined
          ? "Find the dump, backup or long query in `SHOW PROCESSLIST` there, and wait for it or end it."
          : `Look at session ${session} in the process list there. If it is the cause, wait for it or run \`KILL QUERY ${session}\`.`,
      severity: "warning",
      note: "Reported after 5 to 10 s. It causes no failover. Take dumps on a replica.",
    },
    { ...MARIADB, member: "db1", isPrimary: true, names: ["42"] },
  ),
  "other-manager-back": serverRow(
    {
      detail: ({ member, said }) => `${member} has a second manager: ${said}. Each can undo what the other decides.`,
      remedy: ({ advice }) => `Run ${advice}. To return to that manager, remove the agents first.`,
      severity: "critical",
      note: "It may promote, demote or rewind a server that Interrex manages. [Going back](../install/migrating.md#3-go-back) has the right order.",
    },
    { said: "Patroni runs", advice: "`patronictl pause --wait`, then `systemctl disable --now patroni` on every host" },
  ),
  "hook-failed": serverRow(
    {
      detail: ({ member, said }) => `The hook of ${member} has failed: ${said}`,
      remedy: () => "Its output is in the agent's log. Fix the cause, and restart the agent to run it again.",
      severity: "warning",
      note: "Failovers do not depend on [hooks](../operate/webhooks.md#hooks).",
    },
    { said: "role primary: exit status 1" },
  ),
  "restore-command-hangs": serverRow(
    {
      ...AS_REPORTED,
      severity: "warning",
      note: "It does not resume a stream that has ended. Make the archive answer, and give `restore_command` a timeout.",
    },
    { said: "it waits for its WAL archive ..." },
  ),
  "start-refused": serverRow(
    {
      ...AS_REPORTED,
      severity: "warning",
      note: "It stays down, and its files are as you left them. Finish the point-in-time restore, or say whose `backup_label` it is: the message tells how.",
    },
    { said: "its server is not started: ..." },
  ),
  "replay-failed": serverRow(
    {
      detail: ({ member, said }) => `${member} has stopped applying its relay log at an error: ${said}`,
      remedy: (facts) => {
        const { member, names, primary } = facts;
        const [table] = names;
        if (table === undefined)
          return advise`Run ${buildRepairCommands(member, "recover", facts)}. The recovery tries again, and then clones if its host allows that. If its data differs from the primary's, ${rex(`datasource ${member} provision`)} clones at once.`;
        return advise`${table} is a MEMORY table, which every restart and every clone leaves empty. Run \`ALTER TABLE ${table} ENGINE=InnoDB\` on ${primary ?? "the primary"}, then ${buildRepairCommands(member, "provision", facts)}. If commits wait for ${member}, so does that statement: start the clone meanwhile.`;
      },
      severity: "warning",
      note: "MariaDB and MySQL. It cannot be promoted, and its data grows old. If it lacks a row of a MEMORY table, the remedy says so.",
    },
    MARIADB,
  ),
  "log-reset": serverRow(
    {
      detail: ({ member, said }) =>
        `The binary log and GTIDs of ${member} were reset, as by RESET MASTER or RESET BINARY LOGS AND GTIDS: ${said}.`,
      remedy: () => "Do not start replication there by hand: it would apply old transactions a second time.",
      severity: "warning",
      note: "MariaDB and MySQL. A primary is stopped, and a replica takes over. Do not start replication by hand: it would apply old transactions again. `recover` clones the member, unless it gets its GTIDs back first.",
    },
    { ...MARIADB, said: "it had 0-1-120, and has none" },
  ),
  "was-filtered": serverRow(
    {
      detail: ({ member, said }) => `${member} may lack rows, because it has replicated with a filter (${said}).`,
      remedy: (facts) =>
        advise`Run ${buildRepairCommands(facts.member, "provision", facts)}. If you know that the filter has left nothing out, delete interrex.filtered in its data directory instead.`,
      severity: "warning",
      note: "MariaDB and MySQL. Positions do not show what a filter has left out. Readers and failovers prefer other replicas.",
    },
    { ...MARIADB, said: "replicate_ignore_db = shop" },
  ),
  "offline-mode": serverRow(
    {
      detail: ({ member }) => `${member} refuses clients and replicas, because offline_mode is ON.`,
      remedy: ({ member }) => `Run \`SET GLOBAL offline_mode = OFF\` on ${member}.`,
      severity: criticalOnPrimary,
      note: "MySQL. Administrators and the agent can still log in, so there is no failover.",
    },
    { engine: "MySQL", log: "binary log" },
  ),
  "named-connection": serverRow(
    {
      ...AS_REPORTED,
      severity: "warning",
      note: "MariaDB and MySQL. While one runs, the replica cannot be elected, and would not follow a new primary.",
    },
    { said: "it has named replication connections ..." },
  ),
  "outside-source": serverRow(
    {
      detail: ({ member, said }) =>
        `${member} replicates from ${said}, and no other member would after a switch or failover.`,
      remedy: () =>
        "Set that connection up again on each new primary. When it is no longer needed, run `STOP REPLICA; RESET REPLICA ALL`.",
      severity: "warning",
      note: "MariaDB and MySQL. What it has applied is replicated like any other write.",
    },
    { member: "db1", said: "10.0.9.1:3306" },
  ),
  "log-incomplete": serverRow({
    detail: ({ member, said }) => `${member} does not log all that it replicates, and so cannot take over: ${said}`,
    remedy: ({ member }) =>
      `Write \`log_bin = binlog\` and \`log_slave_updates = 1\` to the option file of ${member}, and restart its server.`,
    severity: "warning",
    note: "MariaDB and MySQL. No dataservice is bootstrapped with it.",
  }),
  "log-stopped": serverRow({
    detail: ({ member, said }) =>
      `${member} has stopped writing its binary log, and no replica receives its writes: ${said}`,
    remedy: ({ member }) =>
      `Do not fail over. Fix the cause that its error log names, and restart the server in MAINTENANCE, by hand. Then \`datasource MEMBER provision\` for each replica of ${member}: it lacks what was written meanwhile.`,
    severity: criticalOnPrimary,
    note: "MariaDB. **Do not fail over:** that loses what it has written since. `switch` is refused. With synchronous durability writes wait.",
  }),
  "several-domains": serverRow({
    detail: ({ member, isPrimary, said }) =>
      isPrimary
        ? `No failover or switch is possible, and ${member} does not become the primary again if it stops, because no member can be compared with it: ${said}`
        : `${member} cannot be compared with other members, so it cannot take over: ${said}`,
    remedy: () =>
      "Let all sessions write in one domain (gtid_domain_id). Wait until @@gtid_binlog_pos shows the same GTID for the other domain, N, on every member. Then run `FLUSH BINARY LOGS; PURGE BINARY LOGS TO 'NEWEST'; FLUSH BINARY LOGS DELETE_DOMAIN_ID=(N)` on each, with the file that SHOW MASTER STATUS names after the first statement. Repeat the last two if the domain is still in a log.",
    severity: criticalOnPrimary,
    note: "MariaDB. Writes and replication continue, but there is no failover. No replica may be behind when you purge the logs to delete the domain. Take a new backup afterwards.",
  }),
  "server-id-reset": serverRow({
    detail: ({ member, said }) => `${member} does not use the server_id that it was given as the primary: ${said}`,
    remedy: () => advise`${rex("switch")} to another member, which then writes under a new server_id.`,
    severity: "warning",
    note: "MariaDB. Somebody has restarted or changed the server by hand. Replicas that have the same server_id skip what it writes.",
  }),
  "events-disabled": serverRow({
    detail: ({ member, said }) =>
      `${member} has left these events disabled, because it is not known whether they were enabled on the former primary: ${said}`,
    remedy: () =>
      "For each event that should run: `ALTER DEFINER = ACCOUNT EVENT NAME ENABLE`, with its present definer, or it gets your privileges. `DISABLE` the others.",
    severity: "warning",
    note: "MariaDB and MySQL. They were changed in the last seconds before a failover, or their single run was due meanwhile.",
  }),
  "no-service-table": serverRow({
    detail: ({ member, said }) => `${member} does not say which dataservice it belongs to: ${said}`,
    remedy: ({ member, isPrimary, primary }) =>
      isPrimary || primary === undefined
        ? `Run \`rex agent setup --apply\` on ${isPrimary ? member : "the primary's host"}, which creates that table.`
        : `Run \`rex agent setup --apply\` on ${primary}, which restores that table. If the primary has it, wait until ${member} has applied it: a delayed replica does so after its delay.`,
    severity: "warning",
    note: "MariaDB and MySQL. The table `interrex.service` is missing, or a dump has replaced it. The dataservice cannot be bootstrapped, and backups fail or name the wrong dataservice.",
  }),
};

export type ServerProblemCode = keyof typeof SERVER_PROBLEMS;

const ERRANT_EXAMPLE = {
  member: "db2",
  primary: "db1",
  count: 1,
  unread: 0,
  /** The GTIDs of all errant transactions, as a range. */
  range: "after 0-1-10 up to 0-2-11",
  /** The GTIDs of the first few transactions, and the statement of each. */
  gtids: ["0-2-11"] as readonly string[],
  statements: ["ANALYZE TABLE app.t"] as readonly string[],
  isHarmless: true,
  isRepairable: true,
};

export const ERRANT_PROBLEMS = {
  "errant-transactions": defineRows<typeof ERRANT_EXAMPLE & AutoRebuildFacts>(ERRANT_EXAMPLE)({
    detail: ({ member, primary, count, unread, range, gtids, statements }) => {
      const some = gtids.map((gtid, index) => ({ gtid, statement: statements[index] ?? "" }));
      return `${member} has changes that are missing on ${primary}, ${formatErrant({ count, unread, gtids: range, listed: some })}.`;
    },
    remedy: ({ member, isHarmless, isRepairable, isAutomatic }) => {
      if (isRepairable && isAutomatic === true)
        return "No data was changed: it is repaired automatically, without a clone.";
      if (isRepairable)
        return advise`No data was changed: ${rex(`datasource ${member} recover`)} repairs it without a clone.`;
      return `${isHarmless ? "No data was changed, but it" : "Its data may differ, so it"} needs a clone. The rebuild saves its binary log, and prints how to read these transactions.`;
    },
    severity: "warning",
    note: "MariaDB and MySQL. Somebody wrote on a replica, or a former primary has commits that nobody received. Statements are shown without values.",
  }),
};

const UNLOGGED_EXAMPLE = { member: "db1", count: 50, lacking: ["db2", "db3"] as readonly string[] };

export const UNLOGGED_PROBLEMS = {
  "unlogged-transactions": defineRows<typeof UNLOGGED_EXAMPLE & SyncReplicaFacts & { hadLogStopped?: true }>(
    UNLOGGED_EXAMPLE,
  )({
    detail: ({ member, count, lacking, hadLogStopped }) =>
      hadLogStopped
        ? `${joinWithAnd(lacking)} did not receive what was written while the primary's binary log had stopped.`
        : `${member} has ${count === 1 ? "1 transaction that is" : `${count} transactions that are`} not in its binary log, so ${joinWithAnd(lacking)} cannot receive ${count === 1 ? "it" : "them"}. A dump that sets GTID_PURGED does that.`,
    remedy: ({ lacking: [first = "", ...others], ...facts }) =>
      advise`${facts.hadLogStopped ? "Run" : "When the dump is loaded, run"} ${buildRepairCommands(first, "provision", facts)}${others.length > 0 ? `, and then the same for ${joinWithAnd(others)}` : ""}. ${facts.hadLogStopped ? "Then take a new backup." : "Make the next dump with --set-gtid-purged=OFF."}`,
    severity: "critical",
    note: "MySQL. These replicas lack what was loaded, and cannot connect again once their stream has ended. No switch and no automatic failover goes to them.",
  }),
};

/** The server's own words say which repair helps. */
function adviseOnLogin(facts: Parameters<typeof hasWal>[0] & { member: string; said: string }): string {
  const { member, said } = facts;
  if (said.includes("not permitted to log in")) return "Run `ALTER ROLE ... LOGIN` for that role on the primary.";
  if (/account is locked/i.test(said)) return "Run `ALTER USER ... ACCOUNT UNLOCK` for that account on the primary.";
  if (/role ".*" does not exist/.test(said))
    return "If that role was renamed, run `ALTER ROLE ... RENAME TO` with its old name on the primary, as another superuser.";
  if (hasWal(facts))
    return `${said.includes("password authentication") ? "If that role was renamed or has a new password, undo that on the primary. If not: " : ""}Add a line that admits this role to the file that is named, then run \`SELECT pg_reload_conf()\` there. If setup has installed the agent, \`rex agent setup --apply\` on ${member} does both.`;
  if (said.startsWith("ENOENT"))
    return `Restore that password file. If setup has written it, run \`rex agent setup --apply\` on ${member}.`;
  const user = /for user '([^']+)'/.exec(said)?.[1] ?? "root";
  return `If that account has a password, write the lines \`[${user}]\` and \`password = PASSWORD\` to the agent's password_file, usually /etc/interrex/passwords, on every member. A dump of all databases brings the old server's password.`;
}
