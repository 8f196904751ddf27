/**
 * Problems that explain why a member is not ONLINE, or why its agent is refused. The codes in `STATE_PROBLEMS` are also
 * the `cause` in `ls --json`.
 */
import { shellQuote } from "../shell-words.ts";
import { DATA_DELETED } from "../loss.ts";
import { MAX_HELD_LOSSES, type RebuildBlocker } from "../auto-rebuild.ts";
import { joinWithAnd, type Remedy, rex, defineRows, advise, withFullStop } from "./declare.ts";
import { describeLeaseExpiry, recoverCommand } from "./primary.ts";
import { PROCESS_NOUNS, type ProcessName } from "../processes.ts";

const MEMBER_EXAMPLE = {
  member: "db2",
  /** The running primary; null if there is none. */
  primary: "db1" as string | null,
  /** The member that replaced this one as the primary. */
  successor: null as string | null,
  /**
   * How the member can be recovered. It is `impossible` if there is no primary to follow, or if the member has two
   * agents.
   */
  recovery: "manual" as "manual" | "automatic" | "needs-agent" | "impossible",
  server: "stopped" as "stopped" | "restarting" | "failing" | "running",
  agent: "silent" as "silent" | "reporting" | "new",
  isReplicating: false as boolean,
  hasDiverged: false as boolean,
  log: "WAL",
  rebuildSetting: 'rebuild = "rewind" or "clone"',
};
export type MemberFacts = typeof MEMBER_EXAMPLE & {
  /** The member's errant transactions changed no data. */
  isRepairable?: boolean;
  /** The unexpected state in which the agent found its server, and because of which it stopped the server. */
  found?: "read-only" | "writable";
  /** It is not known yet whether the member has writes of its own. */
  isInDoubt?: boolean;
  /** Its host was shut down a short while ago. */
  mayBeBooting?: boolean;
  /** Its data directory has no data. */
  isEmpty?: boolean;
  /** The server has lost GTIDs, because its binary log was reset. */
  isLogReset?: boolean;
  /** Set if `auto_rebuild` applies to the member: `due`, or what blocks the rebuild. */
  autoRebuild?: RebuildBlocker | "due";
  /** Set while the agent is silent: the setting under which the member is recovered once the agent reports again. */
  onReturn?: "auto_rejoin" | "auto_rebuild";
  /** The time until the next automatic recovery attempt. */
  nextAttemptMs?: number;
};
const stateRow = defineRows<MemberFacts>(MEMBER_EXAMPLE);

const REBUILD_BLOCKERS: Readonly<Record<RebuildBlocker, string>> = {
  "not-allowed": "rebuilds are disabled on its host",
  "needs-clone": 'it needs a clone, and its host does not have rebuild = "clone"',
  "no-data": "its data directory is empty, as if its disk were not mounted",
  unacknowledged: `its last ${MAX_HELD_LOSSES} losses of writes are not acknowledged`,
  "primary-unwell": "the primary is not seen to accept writes",
  "another-copy": "another member is being rebuilt",
  "own-rows":
    "pg_rewind would overwrite rows that may exist nowhere else. To keep them, first copy its data directory, or use `provision`",
  "last-copy": "pg_rewind would overwrite the only intact copy besides the primary's",
};

export function describeRebuildBlocker(blocker: RebuildBlocker): string {
  return `it is not rebuilt automatically while ${REBUILD_BLOCKERS[blocker]}`;
}

function describeNextAttempt({ nextAttemptMs }: MemberFacts): string {
  return nextAttemptMs === undefined ? "" : `, with the next attempt in ${Math.ceil(nextAttemptMs / 1_000)} s`;
}

const ON_RETURN = {
  auto_rejoin: "Start its agent. The member is then recovered automatically, unless it needs a rebuild.",
  auto_rebuild:
    "Start its agent. The member is then recovered automatically, with a rebuild if it needs one and its host allows that.",
};

/**
 * Returns the advice to run `member replace` if the host is lost. It is empty while there is no primary, because the
 * command is then refused, and while the host may only be rebooting. The advice is plain text rather than one of the remedy's commands, because only a person
 * knows whether a host will return.
 */
function lostHostAdvice({ member, primary, mayBeBooting }: MemberFacts): string {
  return primary === null || mayBeBooting ? "" : ` If the host is lost for good, run \`member replace ${member}\`.`;
}

function emptyDirectoryRemedy({ member }: MemberFacts) {
  return advise`Its data directory is empty. If its disk is not mounted, mount it. Otherwise run ${rex(`datasource ${member} provision`)}, which clones another member.`;
}

/**
 * Describes what `auto_rebuild` will do for the member, and falls back to the `manual` remedy if it will do nothing.
 */
function autoRebuildRemedyOr(facts: MemberFacts, command: Remedy, manual: Remedy): Remedy {
  const { autoRebuild, onReturn } = facts;
  if (onReturn === "auto_rebuild") return advise`${ON_RETURN[onReturn]}${lostHostAdvice(facts)}`;
  if (facts.isEmpty === true) return emptyDirectoryRemedy(facts);
  if (autoRebuild === undefined) return manual;
  if (autoRebuild === "primary-unwell" || autoRebuild === "another-copy")
    return advise`It is rebuilt automatically, but not while ${REBUILD_BLOCKERS[autoRebuild]}.`;
  if (autoRebuild === "due")
    return advise`It is rebuilt automatically${describeNextAttempt(facts)}; ${command} does it at once.`;
  return advise`It is not rebuilt automatically while ${REBUILD_BLOCKERS[autoRebuild]}. ${manual}`;
}

/** The remedy for a member that needs no new data. */
function recoveryRemedy(facts: MemberFacts) {
  const { member, recovery: how, autoRebuild = "due", onReturn } = facts;
  if (onReturn) return `${ON_RETURN[onReturn]}${lostHostAdvice(facts)}`;
  if (facts.isEmpty === true) return emptyDirectoryRemedy(facts);
  if (how === "automatic" && autoRebuild !== "due") return rebuildRemedy(facts);
  const command = recoverCommand(member);
  return {
    impossible: "",
    "needs-agent": advise`Start its agent, then run ${command}.${lostHostAdvice(facts)}`,
    automatic: advise`It is recovered automatically${describeNextAttempt(facts)}; ${command} does it at once.`,
    manual: advise`Run ${command} to bring it back.`,
  }[how];
}

function rebuildRemedy(facts: MemberFacts) {
  return autoRebuildRemedyOr(facts, recoverCommand(facts.member), manualRebuildRemedy(facts));
}

function manualRebuildRemedy({ member, rebuildSetting, isRepairable }: MemberFacts) {
  if (isRepairable === true) return advise`Run ${recoverCommand(member)}.`;
  return advise`Run ${recoverCommand(member)}: this rebuilds its server, if /etc/interrex/agent.toml on its host has ${rebuildSetting}.`;
}

/**
 * Returns a sentence, with a leading space, that says why the agent stopped its server. It is empty if the agent did
 * not stop it.
 */
function whyStopped({ member, found, log }: MemberFacts): string {
  if (found === undefined) return "";
  const how = {
    "read-only": log === "WAL" ? "a restart" : "SET GLOBAL read_only = 1 or a restart",
    writable: log === "WAL" ? "a promotion by hand" : "SET GLOBAL read_only = 0",
  }[found];
  return ` The agent of ${member} found its server ${found}, as after ${how}, and fenced it.`;
}

/** Used in place of an agent's error code when only a clone can help, and the recovery could not make one. */
export const NEEDS_CLONE = "needs-clone";
/** The same, if a clone does not fit beside the old data: a rewind may help, or only deleting that data. */
export const NEEDS_REWIND = "needs-rewind";
export const NEEDS_ROOM = "needs-room";
const CLONE_ONLY_CODES = new Set([NEEDS_CLONE, "rebuild-not-allowed", "rewind-not-possible", "log-not-kept"]);

/** The remedy for a member under whose name two agents report. */
export function duplicateAgentRemedy(member: string) {
  return advise`Shut down the duplicate machine and make sure that it does not start again. Then run ${rex(`datasource ${member} recover --force`)}.`;
}

const START_AGENT =
  "Start the agent or its host if it is down. If it runs, it cannot reach the coordinator, and `rex agent --check` there says why.";
const TWO_AGENTS = (host: string) =>
  `Two agents report as ${host}, probably because its machine was copied. The coordinator ignores both.`;

export const STATE_PROBLEMS = {
  offline: stateRow(
    {
      detail: ({ member, primary, agent, isReplicating }) => {
        if (agent === "new") return `${member} was added or replaced, and its new agent has not reported yet.`;
        return `${member} is OFFLINE${isReplicating ? ": no client is sent to it" : ` and does not replicate from ${primary}`}.`;
      },
      remedy: (facts) => {
        const { member, agent, isReplicating } = facts;
        if (agent === "new")
          return advise`Run \`rex agent setup\` on the new host: with --join it clones the primary. If it still has no data, then run ${rex(`datasource ${member} provision`)}.`;
        return isReplicating ? advise`Run ${rex(`datasource ${member} online`)}.` : recoveryRemedy(facts);
      },
      severity: "info",
      note: "An operator took it out, or it has not joined yet. In AUTOMATIC it comes back once it replicates.",
    },
    { isReplicating: true },
  ),
  "dataserver-stopped": stateRow({
    detail: (facts) => {
      const { member, server } = facts;
      if (server === "running")
        return `The server of ${member} had stopped; it is running again, but is not replicating yet.${whyStopped(facts)}`;
      return `The server of ${member} is stopped${server === "failing" ? ", and does not stay up when it is started" : ""}.${whyStopped(facts)}`;
    },
    remedy: (facts) => {
      if (facts.server === "failing") return advise`Correct what its error log names. ${recoveryRemedy(facts)}`;
      return facts.server === "restarting" ? "It is restarted automatically." : recoveryRemedy(facts);
    },
    severity: "warning",
    note: "In AUTOMATIC a replica is restarted automatically.",
  }),
  "manager-stopped": stateRow({
    detail: ({ member, agent }) =>
      agent === "reporting"
        ? `The agent of ${member} was silent for a while. It reports again, but ${member} is still out of service.`
        : `The agent of ${member} is not reporting.`,
    remedy: (facts) => (facts.agent === "reporting" ? recoveryRemedy(facts) : `${START_AGENT}${lostHostAdvice(facts)}`),
    severity: "warning",
    note: "The agent has been silent for `silent_ms`: the host is down or cut off, or only the agent is. Its server may be running. See `journalctl -u interrex-agent`.",
  }),
  "not-replicating": stateRow({
    detail: ({ member, primary }) =>
      `${member} receives no changes from ${primary ?? "the primary"}. Its data is getting old, so connectors send no readers to it.`,
    remedy: (facts) => advise`Its server's error log says why. ${recoveryRemedy(facts)}`,
    severity: "warning",
    note: "The cause is often a password or `pg_hba.conf`. A failover could lose what it lacks.",
  }),
  "log-removed": stateRow({
    detail: ({ member, primary, log }) =>
      `${primary ?? "The primary"} has already deleted the ${log} that ${member} needs next.`,
    remedy: rebuildRemedy,
    severity: "warning",
    note: "It was away for too long.",
  }),
  diverged: stateRow({
    detail: (facts) => {
      const { member, primary, isInDoubt } = facts;
      const effect = primary === null ? "take over" : "replicate from there";
      return `${member} ${isInDoubt ? "may have" : "has"} writes that ${primary ?? "the last primary"} does not have, so it cannot ${effect}.${whyStopped(facts)}`;
    },
    remedy: (facts) =>
      facts.primary === null && facts.autoRebuild === undefined
        ? `Once there is a primary, run \`datasource ${facts.member} recover\`.`
        : rebuildRemedy(facts),
    severity: "warning",
    note: "`recover` saves those writes in a directory before it rebuilds the member.",
  }),
  "needs-provision": stateRow({
    detail: ({ member, isEmpty }) =>
      `${member} has no usable data${isEmpty === true ? "" : ": its data directory is empty, or a rebuild of it has failed"}.`,
    remedy: (facts) => {
      const command = rex(`datasource ${facts.member} provision`);
      const manual = advise`Run ${command}, which clones another member. Its agent's log says why the last attempt failed.`;
      return autoRebuildRemedyOr(facts, command, manual);
    },
    severity: "warning",
    note: "Before you provision an existing member, check that its disk is mounted.",
  }),
  "identity-forked": stateRow({
    detail: ({ member }) => TWO_AGENTS(member),
    remedy: ({ member }) => duplicateAgentRemedy(member),
    severity: "warning",
    note: "A machine or state directory was copied, and both copies run. If it was the primary, the copy may accept writes too.",
  }),
  "log-lost": stateRow({
    detail: ({ member, log, isLogReset }) =>
      isLogReset
        ? `${member} cannot replicate or take over, because its ${log} was reset.`
        : `The data directory of ${member} is an older copy: it lacks part of the ${log} that its server had.`,
    remedy: (facts) => {
      if (facts.isLogReset)
        return facts.primary === null ? "Recover it once there is a primary." : rebuildRemedy(facts);
      return facts.autoRebuild === "due" || facts.onReturn === "auto_rebuild"
        ? recoveryRemedy(facts)
        : advise`Put the newer directory back, or run ${recoverCommand(facts.member)} once there is a primary.`;
    },
    severity: "warning",
    note: "It may lack commits that it had acknowledged, so it is not elected. A replica catches up automatically if the primary has what it lacks. The last primary is shown as SHUNNED.",
  }),
  "manually-failed": stateRow({
    detail: ({ member }) => `An operator has marked ${member} as FAILED.`,
    remedy: recoveryRemedy,
    severity: "info",
    note: "It is not recovered automatically.",
  }),
  "manually-shunned": stateRow({
    detail: ({ member }) => `An operator has shunned ${member}: no client is sent to it.`,
    remedy: recoveryRemedy,
    severity: "info",
    note: "It keeps replicating. `recover` or `welcome` ends the shun.",
  }),
  "failed-over-to": stateRow(
    {
      detail: (facts) => {
        const { member, successor, hasDiverged, isInDoubt, isLogReset } = facts;
        const writes = ` ${member} ${isInDoubt || isLogReset ? "may have" : "has"} writes that ${successor} does not have.`;
        return `${member} has failed, and ${successor} took over.${whyStopped(facts)}${hasDiverged ? writes : ""}`;
      },
      remedy: (facts) => (facts.hasDiverged ? rebuildRemedy(facts) : recoveryRemedy(facts)),
      severity: "warning",
      note: "Clients can write. Find out why it failed before you recover it.",
    },
    { member: "db1", successor: "db2" },
  ),
  "failsafe-shun": stateRow(
    {
      detail: ({ member }) => describeLeaseExpiry(member),
      remedy: recoveryRemedy,
      severity: "warning",
      note: "It reached neither the coordinator nor enough other members. Nothing is lost. In AUTOMATIC and MANUAL it is opened again as soon as it reports. Check the network.",
    },
    { member: "db1", recovery: "impossible" },
  ),
};

const RECOVERY_CAUSES: Readonly<Record<string, string>> = {
  "no-active-primary": "there was no primary to follow",
  "manager-stopped": "its agent was not reporting",
  "server-does-not-start": "its server does not start",
  "rebuild-refused": "it needs a rebuild, which was not possible",
  "rebuild-failed": "the rebuild of its server failed",
  "does-not-stream": "it does not replicate from the primary",
  "identity-forked": "two agents report as this member",
  "not-in-time": "it timed out",
  "provision-failed": "the data could not be copied, and its data directory is unchanged",
};

export function describeRecoveryFailure(code: string): string {
  return RECOVERY_CAUSES[code] ?? code;
}

const LOSS_EXAMPLE = {
  member: "db1",
  /** The members that had the lost writes. When a member is removed, its losses are passed on to `member`. */
  writers: ["db1"] as readonly string[],
  /** When the writes were made, if an incident says so. */
  windows: [] as readonly string[],
  losses: ["568 bytes, found at 2026-03-14T02:10:07Z"] as readonly string[],
  /** Why the member's log may be missing some of the writes. */
  causes: [] as readonly string[],
  /** The evidence that its data differed from the primary's. */
  conflicts: [] as readonly string[],
  /** The agent's report of each rebuild. */
  reports: [
    "pg_rewind; the WAL beyond 0/17A0BA8 (2 commits at 2026-03-14 02:09:58 UTC, with changes to shop.public.orders) is kept in ...",
  ] as readonly string[],
  /** The paths of the saved data, as the agent reports them. */
  saved: [] as readonly string[],
  /** The old data directories that `rex agent inspect` can open, because no log shows their writes. */
  directories: [] as readonly string[],
  isCertain: true as boolean,
  /** An automatic rebuild found the loss, so the host keeps the saved data until an operator acknowledges the loss. */
  isHeld: false as boolean,
  isRebuilt: true as boolean,
  /** The member is out of service, and still has the data directory with the writes. */
  isRetrievable: false as boolean,
};

const READ_COMMAND = / ?To read them: (`[^`]+`)/;

/**
 * Lists the shell commands that print the saved writes. Agents of all versions name them, or the directory of the saved
 * WAL, only in the text of their report.
 */
function listReadCommands(reports: readonly string[]): string[] {
  return reports.flatMap((report) => {
    const [, command] = READ_COMMAND.exec(report) ?? [];
    const [, directory] = /; the WAL beyond .* is kept in (\/[\w./-]+)$/.exec(report) ?? [];
    return command ?? (directory ? `\`cat ${directory}/README ${directory}/records-*\`` : []);
  });
}

function describeRetrieval(facts: typeof LOSS_EXAMPLE) {
  const { member, causes, saved, directories, reports, isHeld, isRebuilt, isRetrievable } = facts;
  const commands = listReadCommands(reports);
  const isUnlisted = causes.length > 0 || (!isRebuilt && !isRetrievable);
  const isMissing = isHeld && isRebuilt && saved.length + reports.length === 0;
  const isDeleted = reports.some((report) => report.includes(DATA_DELETED));
  const sentences = [
    isDeleted && "What was deleted with its old data can only be entered again from your applications' own records.",
    isUnlisted &&
      "No log lists them all: compare the primary's data with your applications' own records, for the time that `incidents` states.",
    saved.length > 0 && `On its host they are saved in ${joinWithAnd(saved)}.`,
    commands.length > 0 && `To read them, run ${joinWithAnd(commands)} on that host, as root.`,
    directories.length > 0 &&
      `To query the old data, run ${joinWithAnd(directories.map((path) => `\`rex agent inspect ${shellQuote(path)}\``))} on that host, as root. Compare its rows with the primary's, and enter there what is missing.`,
    isMissing &&
      "Its agent reports no saved data now: the rebuild has not begun, the agent is silent, or the data was renamed or deleted.",
    isRetrievable &&
      advise`To retrieve them, run ${recoverCommand(member)} once its agent reports: the rebuild saves them, and \`ls\` then says how to read them.`,
  ].filter((sentence) => sentence !== false);
  const [first = `Look for them in the data that the rebuild of ${member} has kept on its host.`, ...rest] = sentences;
  return rest.reduce((all, next) => advise`${all} ${next}`, first);
}

const replicaRow = defineRows({ member: "db2" });

const processRow = defineRows<{ host: string; name: ProcessName }>({ host: "app1", name: "connector" });

/** Problems of members that are still ONLINE or are being brought back, and of connectors. */
export const MEMBER_PROBLEMS = {
  "agent-silent": replicaRow({
    detail: ({ member }) => `The agent of ${member} is not reporting.`,
    remedy: () => START_AGENT,
    severity: "warning",
    note: "The member is FAILED after `silent_ms`.",
  }),
  "token-revoked": defineRows<{ member: string; isPrimary: boolean }>({ member: "db2", isPrimary: false })({
    detail: ({ member, isPrimary }) =>
      `The last token of ${member} was revoked.${isPrimary ? " It is the primary: connectors send no clients to it, and other members do not extend its lease." : ""}`,
    remedy: ({ member, isPrimary }) =>
      isPrimary
        ? advise`In AUTOMATIC another member takes over when its lease has ended. Otherwise stop its host, then run ${rex("failover --force")}.`
        : advise`To bring it back, put the token from ${rex(`token create agent --host ${member}`)} on its host, and restart its agent. Otherwise run ${rex(`member remove ${member}`)}.`,
    severity: ({ isPrimary }) => (isPrimary ? "critical" : "warning"),
    note: "It ends with the first poll under a new token.",
  }),
  unreachable: defineRows<{ member: string; address: string; unresolvedOn?: readonly string[] }>({
    member: "db2",
    address: "10.0.0.2:5432",
  })({
    detail: ({ member, address, unresolvedOn }) =>
      `No other member can connect to the server of ${member} at ${address}${unresolvedOn ? `: ${joinWithAnd(unresolvedOn)} cannot resolve that name` : ""}.`,
    remedy: ({ member, unresolvedOn }) =>
      unresolvedOn
        ? `Repair the name service there, or add the name to /etc/hosts. If the name is wrong, correct \`host\` under [server] in the agent.toml of ${member}.`
        : "Check `host` and `port` under [server] in its agent.toml, the addresses on which its server listens, and its firewall.",
    severity: "warning",
    note: "It replicates, but could serve nobody as the primary. A switch to it is refused, and a failover elects it last. The message says if its name cannot be resolved.",
  }),
  "dataserver-stopped": replicaRow({
    detail: ({ member }) => `The server of ${member} is stopped.`,
    remedy: ({ member }) => advise`Start it, or run ${recoverCommand(member)}.`,
    severity: "warning",
    note: "In MAINTENANCE the member stays ONLINE meanwhile.",
  }),
  "stopped-by-host": replicaRow({
    detail: ({ member }) => `The host of ${member} is shutting down, or has stopped the server's service.`,
    remedy: () => "The server stays down until you start its service there with `systemctl start`, or the host boots.",
    severity: "info",
    note: "If it is the primary, a switch comes first.",
  }),
  "replicator-offline": replicaRow({
    detail: ({ member }) =>
      `An operator has stopped the replication of ${member}: it serves no readers, and no failover promotes it.`,
    remedy: ({ member }) => advise`Run ${rex(`replicator ${member} online`)}.`,
    severity: "info",
    note: "Replication is not restarted automatically.",
  }),
  "no-answer": replicaRow({
    detail: ({ member }) => `The server of ${member} does not answer its agent.`,
    remedy: () => "Check its host and the server's error log.",
    severity: "warning",
    note: "The replica may not be able to take over.",
  }),
  "other-version": defineRows<{ member: string; to: number | null; next: "wait" | "repeat" | "undo" }>({
    member: "db2",
    /** Null after `datasource upgraded`. */
    to: 18,
    next: "repeat",
  })({
    detail: ({ member }) => `${member} is between two major versions, so it is no replica, and serves no readers.`,
    remedy: ({ to, next }) => {
      if (to === null)
        return "Give its agent the new version and an empty directory, as in step 6 of docs/operate/upgrade-postgresql.md.";
      if (next === "wait") return "The upgrade attends to it as soon as it can.";
      return next === "repeat"
        ? advise`Run ${rex(`upgrade to ${to}`)}, which says what fails.`
        : advise`Wait for the upgraded primary. If it is lost for good, ${rex("upgrade undo")} returns to the old version, and loses all writes since the upgrade.`;
    },
    severity: "warning",
    note: "Each member has this for a moment during [a major upgrade](../operate/upgrade-postgresql.md).",
  }),
  provisioning: defineRows<{
    member: string;
    source: string;
    progress: string | null;
    cancel: "now" | "later";
    isRewind?: boolean;
  }>({
    member: "db2",
    source: "db3",
    progress: "31.4 of 80.2 GB, about 14 min left",
    /** Whether `cancel` can stop the copy. `later`: right now it would cancel another operation. */
    cancel: "now",
  })({
    detail: ({ member, source, progress, isRewind }) =>
      `The data of ${member} is being ${isRewind ? "rewound by pg_rewind from" : "rebuilt as a clone of"} ${source}${progress === null ? "" : `: ${progress}`}.`,
    remedy: ({ cancel }) =>
      advise`${cancel === "later" ? "Once the operation under way is over, " : ""}${rex("cancel")} stops the rebuild.`,
    severity: "info",
    note: "One replica is missing until it ends.",
  }),
  "recovery-failed": defineRows<
    Record<"member" | "cause" | "said" | "rebuildSetting", string> & { agentCode: string | null; mayRewind?: boolean }
  >({
    member: "db1",
    cause: "rebuild-refused",
    /** The code and the message (`said`) with which the member's agent refused. */
    agentCode: "rebuild-not-allowed",
    said: "",
    rebuildSetting: MEMBER_EXAMPLE.rebuildSetting,
  })({
    detail: ({ member, cause, said }) =>
      `The last recovery of ${member} failed: ${describeRecoveryFailure(cause)}${said === "" ? "" : ` (${said})`}.`,
    remedy: ({ member, cause, said, agentCode, rebuildSetting, mayRewind }) => {
      const enlarge = "Enlarge its disk or free space there, and try again.";
      if (agentCode === NEEDS_REWIND)
        return advise`${enlarge} Otherwise ${rex(`datasource ${member} recover --in-place`)} rewinds it. That overwrites its data: of the writes that only it has, the WAL is saved, but not the rows.`;
      if (agentCode === NEEDS_ROOM)
        return advise`${enlarge} Otherwise ${rex(`datasource ${member} provision --in-place`)} deletes its data, and then clones. Writes that only it has are lost for good, and there is one copy fewer until the clone ends.`;
      if (agentCode === "rebuild-not-allowed" && !mayRewind)
        return advise`Set ${rebuildSetting} in /etc/interrex/agent.toml on ${member}, run \`systemctl restart interrex-agent\` there, then ${recoverCommand(member)}.`;
      const clone = rex(`datasource ${member} provision`);
      // Operators often choose a rewind because a clone does not fit on the disk, so first advise removing what
      // prevented the rewind.
      if (mayRewind && cause === "rebuild-refused" && agentCode === "rewind-not-possible")
        return advise`Remove that cause, then run ${recoverCommand(member)}. If that is impossible, ${clone} clones another member, as \`recover\` does with rebuild = "clone" in /etc/interrex/agent.toml on ${member}.`;
      if (CLONE_ONLY_CODES.has(agentCode ?? ""))
        return advise`Run ${clone}, which clones another member and keeps the old data. \`recover\` does that only with rebuild = "clone" in /etc/interrex/agent.toml on ${member}.`;
      if (isRoleUnusable(said))
        return advise`A correction of that role cannot replicate to ${member}, because its agent cannot log in. Correct it on the primary, then run ${clone}, which keeps the old data.`;
      if (/Donor Error: Connect failed: (?:1045|1524)\b/.test(said))
        return advise`The source refuses the replication account. If setup has made it, run \`rex agent setup --apply\` on the primary. Then run ${recoverCommand(member)}, even if setup says that commits wait.`;
      if (cause === "server-does-not-start")
        return advise`Its server's error log says why. If its data is damaged, ${clone} replaces it with a clone.`;
      if (cause === "rebuild-failed") return "Correct that, and try again. The log of its agent may say more.";
      // Such a refusal is the coordinator's, and says itself what to do.
      return cause === "rebuild-refused" && agentCode === null ? "" : "Correct that, and try again.";
    },
    severity: "warning",
    note: "The member is not repaired.",
  }),
  "writes-lost": defineRows(LOSS_EXAMPLE)({
    detail: ({ writers, windows, losses, causes, conflicts, reports, isCertain }) => {
      const when = windows.length > 0 ? [`Check the writes ${joinWithAnd(windows)}.`] : [];
      const lost = `${joinWithAnd(writers)} ${isCertain ? "had" : "may have had"} writes that the primary lacks, and clients may have seen them committed: ${joinWithAnd(losses)}.`;
      const why = causes.length > 0 ? [`Its log may not hold them, because ${joinWithAnd(causes)}.`] : [];
      const differs =
        conflicts.length > 0 ? [`Its data differed, and may be the right copy: ${joinWithAnd(conflicts)}.`] : [];
      // The remedy has the command.
      const rebuilds = reports.map((report) => withFullStop(`Rebuilt by ${report.replace(READ_COMMAND, "")}`));
      return [...when, lost, ...why, ...differs, ...rebuilds].join(" ");
    },
    remedy: (facts) =>
      advise`${describeRetrieval(facts)} When you have the data you need, run ${rex(`datasource ${facts.member} acknowledge`)}.`,
    severity: ({ isCertain }) => (isCertain ? "critical" : "warning"),
    note: "After a failover or a rebuild, also of a member whose replication had stopped at a conflict. It lasts until you acknowledge it, and until then the saved data is not deleted. `incidents` says from when to when writes are in doubt. While the amount is unknown it is a warning, which also ends if the member returns with nothing that the primary lacks, unless its log may lack commits.",
  }),
  "connector-offline": defineRows({ host: "app1" })({
    detail: ({ host }) => `An operator has taken the connector of ${host} offline: it refuses new clients.`,
    remedy: ({ host }) => advise`Run ${rex(`router ${host} online`)}.`,
    severity: "info",
    note: "Clients of that host are refused.",
  }),
  "process-silent": processRow({
    detail: ({ host, name }) =>
      `On ${host}, ${PROCESS_NOUNS[name]} does not answer. ${name === "connector" ? "Its clients wait, and a switch would fail." : "Backups and archiving may stand still."}`,
    remedy: () =>
      advise`Wait: the agent replaces it after 30 s. If this recurs, check the host's load, memory and storage.`,
    severity: "warning",
    note: "The connector or the backup process has been silent for 5 s. The server and its lease are not affected.",
  }),
  "process-not-listening": processRow({
    detail: ({ host }) => `On ${host}, the connector cannot open a port. New clients of that port are refused.`,
    remedy: () =>
      advise`The agent's log names the port. Free it, or choose another in agent.toml and restart the agent.`,
    severity: "warning",
    note: "The connector tries again every second.",
  }),
  "process-restarted": processRow({
    detail: ({ host, name }) =>
      `On ${host}, ${PROCESS_NOUNS[name]} has exited unexpectedly. ${name === "connector" ? "Its sessions were cut." : "A backup under way has failed."}`,
    remedy: () =>
      advise`The agent starts another. Look for the cause in the agent's log, and for the OOM killer in the kernel's.`,
    severity: "warning",
    note: "It is shown for a minute.",
  }),
  "process-fault": processRow({
    detail: ({ host, name }) =>
      `On ${host}, an internal error in ${PROCESS_NOUNS[name]} has ended a session or a background task.`,
    remedy: () =>
      advise`Please report it, with the line "internal error" from the agent's log. A restart of the agent starts its tasks again.`,
    severity: "warning",
    note: "The process continues. It is shown for 10 minutes.",
  }),
  "router-missing": defineRows({ host: "app1" })({
    detail: ({ host }) =>
      `The router ${host} does not report to this coordinator. Its clients would not follow a failover or switch.`,
    remedy: ({ host }) =>
      advise`Start its agent, with this coordinator's address in its agent.toml. If the host is gone, run ${rex(`router remove ${host}`)}.`,
    severity: "warning",
    note: "After the coordinator was moved, a router that was forgotten works until the primary changes.",
  }),
};

const REFUSAL_EXAMPLE = {
  /** Null for a router. */
  member: "db2" as string | null,
  host: "db2",
  engine: "PostgreSQL",
  /** How to set up the right engine, if the agent is configured for another. */
  setup: null as string | null,
};
const refusalRow = defineRows(REFUSAL_EXAMPLE);

const genericRefusalRow = (code: string, note: string) =>
  refusalRow({
    detail: ({ host }) => `The agent of ${host} is refused (${code}).`,
    remedy: () => "Its log says why.",
    severity: "warning",
    note,
  });

export const REFUSAL_PROBLEMS = {
  "agent-restarted": refusalRow({
    detail: ({ host }) =>
      `A new agent reports as ${host}, as after a reboot. It has to wait for some seconds, in case the previous one still runs.`,
    severity: "info",
    note: "It ends when the previous agent has missed two polls, or becomes `second-agent` if that one still reports.",
  }),
  "second-agent": refusalRow({
    detail: ({ host }) => `Two agents report as ${host}. The coordinator listens to one of them and refuses the other.`,
    remedy: () => "Look for a second agent on that host. Otherwise a copy of the machine is running: shut it down.",
    severity: "warning",
    note: "One of them is still accepted.",
  }),
  "forked-identity": refusalRow({
    detail: ({ host }) => TWO_AGENTS(host),
    remedy: ({ host }) => duplicateAgentRemedy(host),
    severity: "warning",
    note: "A copy of the machine runs.",
  }),
  "wrong-incarnation": refusalRow({
    detail: ({ host }) =>
      `The state directory of the agent on ${host} was lost or replaced, so the coordinator refuses this agent.`,
    remedy: ({ host }) =>
      advise`If that is so, run ${rex(`datasource ${host} recover --force`)}. If a copy of the machine is running, shut it down.`,
    severity: "warning",
    note: "The agent has lost its record of epochs and leases, so the coordinator does not trust it.",
  }),
  "wrong-system": refusalRow({
    detail: ({ host, engine, setup }) =>
      setup === null
        ? `${engine} on ${host} is not a clone of this dataservice's servers, so its agent is refused.`
        : `The agent of ${host} is not configured for ${engine}, which this dataservice uses, so it is refused.`,
    remedy: ({ host, setup }) =>
      setup === null
        ? advise`Correct data_directory in /etc/interrex/agent.toml there. Only if \`pg_upgrade\` has made that server, run ${rex(`datasource ${host} upgraded`)}.`
        : advise`Run \`rex agent remove --apply\` there, then ${setup}. If it is still refused then: ${recoverCommand(host)}.`,
    severity: "warning",
    note: "`data_directory` names another cluster, or one that `initdb` or `pg_upgrade` has made. To replace it, empty the directory and run `datasource db2 provision`. An agent that was set up for another engine has this code too.",
  }),
  "coordinator-superseded": refusalRow({
    detail: ({ host }) =>
      `The agent of ${host} obeys a newer coordinator that has another secret, so it is refused here.`,
    remedy: () => advise`If that coordinator is gone, check the clock of this one, and run ${rex("takeover")}.`,
    severity: "warning",
    note: "Two coordinators were created for one dataservice.",
  }),
  "unsupported-protocol": genericRefusalRow(
    "unsupported-protocol",
    "The agent is newer than the coordinator. Upgrade the coordinator first, then the agents.",
  ),
  "unknown-member": genericRefusalRow(
    "unknown-member",
    "A member's `agent.toml` has no `[server]`, that of a router has one, or that of a replacement has no `stream_tag`. Correct the file, and restart the agent.",
  ),
};

/** Whether PostgreSQL has refused the agent for a reason that lies in its data, where no file can change it. */
export function isRoleUnusable(said: string): boolean {
  return /role ".*" (?:is not permitted to log in|does not exist)/.test(said) && said.startsWith("refused-by-server");
}
