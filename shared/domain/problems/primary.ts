/** Problems that keep clients from writing: there is no primary, it is being replaced, or its commits hang. */
import { formatDuration, formatDurationInTwoUnits } from "../durations.ts";
import { type ProblemFacts, joinWithAnd, rex, defineRows, advise, type ProblemRow } from "./declare.ts";
import {
  describeLoss,
  describeMissingCommits,
  LOSS_EXAMPLE,
  type LossFacts,
  MISSING_EXAMPLE,
} from "./missing-commits.ts";

const FAILOVER = rex("failover");
const FORCED_FAILOVER = rex("failover --force");
const ACCEPT_LOSS = rex("failover --accept-loss");
const RUN_FAILOVER = () => advise`Run ${FAILOVER}.`;
/** `why` itself leaves this out. */
export const SEE_WHY = advise`${rex("why")} shows the remedy for each. `;

export function recoverCommand(member: string) {
  return rex(`datasource ${member} recover`);
}

/** `leftMs` is null if time alone does not end the wait. */
export function describeWait(what: string, leftMs: number | null): string {
  if (leftMs === null) return `Waiting for ${what}, with no time limit.`;
  return `Waiting for ${what}, for up to ${(leftMs < 60_000 ? formatDuration : formatDurationInTwoUnits)(leftMs)} more.`;
}

export function describeLeaseExpiry(member: string): string {
  return `${member} stopped writing: its lease expired before it reached the coordinator.`;
}

/** Why the last primary lost its role, by the cause of the failover. */
const PRIMARY_LOSS_TEXTS: Readonly<Record<string, (name: string) => string>> = {
  "server-died": (name) => `${name} has stopped`,
  "stopped-by-host": (name) => `${name} was stopped on its host`,
  "agent-silent": (name) => `${name} has stopped reporting`,
  "commit-stalled": (name) => `Commits on ${name} were hanging`,
  "not-accepting": (name) => `${name} answered no new connection`,
  "cut-off": (name) => `No replica could reach ${name}`,
  "disk-full": (name) => `The disk of ${name} was full`,
  "log-lost": (name) => `The log of ${name} has gone backwards`,
  "identity-forked": (name) => `Two agents report as ${name}`,
  "promotion-failed": (name) => `${name} could not be promoted`,
  "promotion-timed-out": (name) => `${name} could not be promoted`,
};

export function describePrimaryLoss({ deposed, cause }: { deposed: string; cause: string }): string {
  return PRIMARY_LOSS_TEXTS[cause]?.(deposed) ?? `${deposed} is no longer the primary`;
}

export function describeMissingAcknowledgers(names: readonly string[]): string {
  return `${joinWithAnd(names)} may have acknowledged writes that no other member has, and cannot be reached`;
}

function describeSeveralDomains(names: readonly string[]): string {
  return `${joinWithAnd(names)} cannot take over with several GTID domains`;
}

function severalDomainsRemedy({ deposed, uncompared }: { deposed: string; uncompared: readonly string[] }): string {
  const start = uncompared.includes(deposed) ? "" : `Start ${deposed} if you can: it may have more than the others. `;
  return `${start}Compare @@gtid_binlog_pos of the members that run. Delete the other domain only on those that have the most, with the statements that \`ls\` prints for them. Provision the others when there is a primary.`;
}

const OUTAGE_EXAMPLE = {
  dataservice: "alpha",
  deposed: "db1",
  cause: "server-died",
  policy: "manual",
  /** The member that an operator has chosen as the next primary. */
  welcomed: null as string | null,
  /** In MAINTENANCE a stopped primary is still ONLINE. */
  isOnline: false as boolean,
  /** The members that the failover is waiting for. */
  awaited: ["db3"] as readonly string[],
  /** Why each member cannot take over, such as `db2 (its server is down)`. */
  obstacles: ["db2 (its server is down)"] as readonly string[],
  /** The members that have several GTID domains, and so cannot be compared. Empty if another member can take over. */
  uncompared: [] as readonly string[],
  /** Whether the best replica is missing transactions that the last primary has not logged. */
  lacksUnlogged: false as boolean,
  /** The active site, and the others in which a member could take over. */
  site: "east" as string | null,
  otherSites: ["west"] as readonly string[],
  bootWaitMs: 120_000,
  lossLimit: 1_048_576,
  lossUnit: "bytes",
};
/** A value of `blockedBy`. */
export const DISK_IS_FULL = "its disk is full";

type OutageFacts = typeof OUTAGE_EXAMPLE & {
  /** The last primary has less log than before, so only force opens it again. */
  hasLostLog?: boolean;
  /** The candidate with the most log, if it cannot be promoted, and the reason. */
  blocked?: string;
  blockedBy?: string;
  /** The last member that was open as the primary, unless it is `blocked` itself. */
  sound?: string;
  /** Another member could take over, with less log than `blocked`. */
  hasOther?: boolean;
  /** An operator has failed or shunned the last primary. */
  isKeptOut?: boolean;
  /** Members that may have the last acknowledged commits are away, so a plain `failover` is refused. */
  lacksQuorum?: boolean;
} & Partial<LossFacts>;

/** Whether the best member may lack commits that waited for no replica. */
function isLossy(facts: OutageFacts): facts is OutageFacts & LossFacts {
  return facts.missingCause !== undefined;
}

/** The command with which an operator has the best member promoted. */
function failoverCommand(facts: OutageFacts) {
  return isLossy(facts) || facts.lacksQuorum ? ACCEPT_LOSS : FAILOVER;
}

function describeObstacles({ obstacles }: OutageFacts): string {
  return `No member can take over: ${obstacles.join(", ") || "none is left"}.`;
}

function adviseFailover(facts: OutageFacts) {
  const command = failoverCommand(facts);
  return command === FAILOVER ? advise`Run ${command}` : advise`To give up the last commits, run ${command}`;
}

/**
 * Declares a problem of a dataservice without a primary. The row's own texts are replaced if members have several GTID
 * domains, or if an operator has chosen the next primary.
 */
function outageRow({
  detail,
  remedy,
  note,
}: Required<Omit<ProblemRow<OutageFacts>, "example" | "severity">>): ProblemRow<OutageFacts> {
  const chosen = (name: string) =>
    `An operator has chosen ${name} as the next primary (\`datasource ${name} welcome --force\`).`;
  return defineRows<OutageFacts>(OUTAGE_EXAMPLE)({
    detail: (facts) => {
      const { dataservice, uncompared, welcomed } = facts;
      const nobody = `Nobody can write: ${dataservice} has no primary.`;
      if (uncompared.length > 0) return `${nobody} ${describeSeveralDomains(uncompared)}.`;
      const loss = isLossy(facts) ? ` ${describeMissingCommits(facts)}. ${describeLoss(facts)}` : "";
      return `${nobody} ${welcomed === null ? detail(facts) : chosen(welcomed)}${loss}`;
    },
    remedy: (facts) => {
      if (facts.uncompared.length > 0) return severalDomainsRemedy(facts);
      if (facts.welcomed === null) return remedy(facts);
      return advise`In AUTOMATIC it becomes the primary without further commands. In MANUAL and MAINTENANCE, run ${rex("recover")}.`;
    },
    severity: "critical",
    note,
  });
}

/**
 * Set if no member of the active site reports, and another site could take over. `needsForce` is set if no member of
 * the other sites counts as electable, so that only a forced failover can promote one.
 */
export type LostSiteFacts = Partial<
  Pick<OutageFacts, "site" | "otherSites"> & { isSiteSilent: true; needsForce: true }
>;

/**
 * Wraps a row whose remedy is a `failover` without a target. That command stays in the active site, so if the whole
 * site is silent the remedy advises a failover to another site instead.
 */
function withLostSiteRemedy<F extends ProblemFacts>(row: ProblemRow<F>): ProblemRow<F & LostSiteFacts> {
  const remedy = (facts: F) => row.remedy?.(facts) ?? "";
  const mustLeave = (facts: F & LostSiteFacts): boolean => facts.isSiteSilent === true && remedy(facts) !== "";
  return {
    ...row,
    detail: (facts) =>
      `${row.detail(facts)}${mustLeave(facts) ? ` No member in site ${facts.site} is reporting.` : ""}`,
    remedy: (facts) => (mustLeave(facts) ? leaveSiteRemedy(facts) : remedy(facts)),
  };
}

const siteOutageRow: typeof outageRow = (row) => withLostSiteRemedy(outageRow(row));

export function unknownOutageRow(code: string): ProblemRow<OutageFacts> {
  return outageRow({ detail: () => `The failover has ended with ${code}.`, remedy: RUN_FAILOVER, note: "" });
}

const TARGET_REJECTED = siteOutageRow({
  detail: () => "The member that was named cannot take over.",
  remedy: RUN_FAILOVER,
  note: "Without a name, `failover` chooses the member with the most data.",
});

function leaveSiteRemedy({ site, otherSites = [], needsForce }: LostSiteFacts) {
  const [first, ...more] = otherSites.map((other) => rex(`failover to site ${other}${needsForce ? " --force" : ""}`));
  const back = `To stay in site ${site}, bring one of its members back.`;
  const leave = needsForce
    ? `The members in ${joinWithAnd(otherSites)} were away when the primary last reported, so they cannot be elected. If site ${site} is down for certain`
    : "To leave it";
  return first
    ? advise`${back} ${leave}, run ${more.reduce((all, next) => advise`${all} or ${next}`, first)}: it asks for confirmation if writes may be lost.`
    : back;
}

/** The problems of a dataservice without a primary, by the code with which the failover was aborted. */
export const OUTAGE_PROBLEMS = {
  "no-candidate": outageRow({
    detail: describeObstacles,
    remedy: ({ deposed, hasLostLog }) => {
      const reopen = hasLostLog
        ? advise`If no other member can return, ${rex(`datasource ${deposed} welcome --force`)} makes ${deposed} the primary again with the data it has.`
        : advise`To make ${deposed} the primary again, run ${recoverCommand(deposed)}.`;
      return advise`${SEE_WHY}${reopen} To make another member the primary with the data it has, run \`datasource MEMBER shun\` unless it is SHUNNED, then \`datasource MEMBER welcome --force\`.`;
    },
    note: "Bringing back the last primary loses nothing. In AUTOMATIC, any member that can replace it also ends the outage. Use `welcome --force` only if all other members are gone for good.",
  }),
  "no-candidate-in-site": outageRow({
    detail: ({ deposed, site }) =>
      `${deposed} can no longer commit, and no member in its site, ${site}, can take over.`,
    remedy: leaveSiteRemedy,
    note: "With `site_failover manual`. In AUTOMATIC the outage also ends when the site returns.",
  }),
  "loss-not-accepted": outageRow({
    detail: () => "The failover to another site would have lost more than was stated.",
    remedy: leaveSiteRemedy,
    note: "A member has failed or reported since you accepted the loss. Repeat `failover` to see the new loss.",
  }),
  "members-awaited": siteOutageRow({
    detail: ({ awaited }) => `${joinWithAnd(awaited)} may hold writes that no other member has.`,
    remedy: (facts) =>
      advise`Start ${joinWithAnd(facts.awaited)} if the host is down, or its database service if that was stopped. To stop waiting, and lose those writes, run ${failoverCommand(facts)}.`,
    note: "After a power failure or several crashes, the first server that is back may lack the last commits. The wait is `boot_wait_ms`, and longer while a crash recovery advances.",
  }),
  "not-automatic": siteOutageRow({
    detail: (facts) =>
      `${describePrimaryLoss(facts)}, and in ${facts.policy.toUpperCase()} there is no automatic failover.`,
    remedy: (facts) =>
      facts.isOnline
        ? advise`Run ${rex(`datasource ${facts.deposed} fail`)}, then ${failoverCommand(facts)}; to bring ${facts.deposed} back, start its server.`
        : advise`${adviseFailover(facts)}; to bring ${facts.deposed} back, run ${recoverCommand(facts.deposed)}.`,
    note: "The outage lasts until you decide.",
  }),
  "operators-word": siteOutageRow({
    detail: ({ deposed }) => `An operator has taken ${deposed} out of service.`,
    remedy: (facts) =>
      advise`${adviseFailover(facts)}; to make ${facts.deposed} the primary again, run ${recoverCommand(facts.deposed)}.`,
    note: "The outage lasts until you decide.",
  }),
  "promotion-failed": outageRow({
    detail: ({ blocked, blockedBy }) =>
      blocked === undefined
        ? "The member with the most log could not be promoted."
        : `${blocked} has the most log, but cannot be promoted: ${blockedBy}.`,
    remedy: ({ blocked, blockedBy, sound, hasOther }) => {
      if (blocked === undefined) return RUN_FAILOVER();
      if (blockedBy === DISK_IS_FULL) return `In AUTOMATIC, ${blocked} takes over as soon as it has room.`;
      const start = sound === undefined ? "" : `Start ${sound}, which loses nothing. `;
      const retry = advise`${start}To promote ${blocked}, correct what its server's error log names, and run ${FAILOVER}.`;
      if (!hasOther) return retry;
      return advise`${retry} To give up the writes that only ${blocked} has, run ${rex(`datasource ${blocked} shun`)}.`;
    },
    note: "Its replay has stopped at an error, or its promotion keeps failing. In AUTOMATIC the last primary continues as soon as it is back.",
  }),
  "candidates-diverged": outageRow({
    detail: () =>
      "The members have diverged: whichever becomes the primary, writes that only another one has are lost.",
    remedy: () =>
      advise`${rex("events --all")} shows each member's position. For the member whose writes you give up, run \`datasource MEMBER shun\`, then ${FAILOVER}.`,
    note: "Each of two candidates has transactions that the other lacks.",
  }),
  "loss-exceeds-limit": siteOutageRow({
    detail: ({ lossLimit, lossUnit, deposed, lacksUnlogged }) =>
      lacksUnlogged
        ? `The best replica lacks transactions that ${deposed} has not logged, such as those of a dump, so there was no automatic failover.`
        : `The best replica lacks more than ${lossLimit} ${lossUnit} (max_loss_${lossUnit}) of what ${deposed} wrote, so there was no automatic failover.`,
    remedy: ({ deposed }) =>
      advise`To lose nothing, bring ${deposed} back: ${recoverCommand(deposed)}. To accept the loss, run ${FAILOVER}.`,
    note: "With asynchronous durability. `failover` gives up acknowledged writes.",
  }),
  "commits-missing": {
    ...siteOutageRow({
      detail: (facts) => (facts.hasOther === false ? describeObstacles(facts) : `${describePrimaryLoss(facts)}.`),
      remedy: (facts) => {
        const { deposed, holder = deposed, policy, isKeptOut } = facts;
        if (facts.hasLostLog || holder === facts.successor)
          return advise`If newer data of ${holder} exists, put it back first. ${ACCEPT_LOSS} then promotes the member with the most data.`;
        const back =
          policy === "automatic" && !isKeptOut
            ? `To lose nothing, bring ${holder} back: it then resumes by itself.`
            : advise`To lose nothing, bring ${holder} back, and run ${recoverCommand(holder)}.`;
        if (isLossy(facts))
          return advise`${back} To promote ${facts.successor}, and give those commits up, run ${ACCEPT_LOSS}.`;
        return facts.hasOther === false || policy === "automatic" ? back : RUN_FAILOVER();
      },
      note: "With synchronous durability. If the old primary's host returns and its server does not start, its log is fetched.",
    }),
    example: { ...OUTAGE_EXAMPLE, ...MISSING_EXAMPLE, ...LOSS_EXAMPLE, cause: "agent-silent", policy: "automatic" },
  },
  "target-not-eligible": TARGET_REJECTED,
  "target-behind": TARGET_REJECTED,
  "upstream-writable": outageRow({
    detail: ({ deposed }) => `The server of ${deposed} was seen to accept writes, although its lease has expired.`,
    remedy: ({ deposed }) =>
      advise`If its agent polls a copy of this coordinator, give all agents one address, and run \`takeover\` there. Otherwise switch off the host of ${deposed}, or stop its server and check that no process of it is left. Then run ${FORCED_FAILOVER}.`,
    note: "A promotion now could cause a **split brain**.",
  }),
  "read-quorum-missing": siteOutageRow({
    detail: ({ awaited }) =>
      awaited.length === 0
        ? "The members that may hold the last acknowledged writes are back."
        : `${describeMissingAcknowledgers(awaited)}.`,
    remedy: ({ awaited, policy }) => {
      if (awaited.length === 0) return policy === "automatic" ? "" : RUN_FAILOVER();
      return advise`Start ${joinWithAnd(awaited)}. To stop waiting, and lose the writes that no other member has, run ${ACCEPT_LOSS}.`;
    },
    note: "With synchronous durability, a commit may exist on that member alone.",
  }),
  "coordinator-restored": outageRow({
    detail: () => "The coordinator was restored, and does not know which member had the newest data.",
    remedy: ({ deposed }) =>
      advise`Compare \`progress\` in \`ls\`, then run \`failover to MEMBER\` with the member that has the highest. If that is ${deposed}, run ${recoverCommand(deposed)} instead.`,
    note: "Promoting any but the most advanced member loses writes.",
  }),
};

const PRIMARY_EXAMPLE = {
  member: "db1",
  policy: "automatic",
  isReporting: false as boolean,
  hasTwoAgents: false as boolean,
  /** False for a lease granted in MAINTENANCE, which does not expire. */
  leaseExpires: true as boolean,
  /** The policy AUTOMATIC will fail over safely within seconds. */
  isFailoverNear: false as boolean,
};
export type PrimaryFacts = typeof PRIMARY_EXAMPLE & {
  /** The primary needs no promise to write on, so that its silence proves nothing. */
  isAlone?: true;
  /** It has been unanswered for so long that an operator may have let its commits go on without a replica. */
  mayHaveReleased?: true;
};

const LOSING_PRIMARY = {
  severity: "critical" as const,
  detail: ({ member, policy, isReporting, hasTwoAgents, leaseExpires, isAlone }: PrimaryFacts) => {
    const then =
      policy === "automatic" ? " If another member can take over, it does so once the lease has expired." : "";
    if (hasTwoAgents) return `Two agents report as the primary, ${member}.${then}`;
    if (isReporting) return `${member} is losing its role as the primary: its server is being fenced.`;
    const never = " Its lease was granted in MAINTENANCE and does not expire, so there is no automatic failover.";
    const alone = ` No other member could be elected at its last report, so there is no automatic failover: ${member} may still be writing, and may have writes that no other member has.`;
    return `The agent of the primary, ${member}, is not reporting.${leaseExpires ? (isAlone ? alone : then) : never}`;
  },
  remedy: ({ member, isReporting, hasTwoAgents, isFailoverNear, isAlone, mayHaveReleased }: PrimaryFacts) => {
    if (isReporting || hasTwoAgents) return "";
    if (isAlone)
      return advise`Start ${member} or its agent. If you are certain that its host is down, and give up those writes, run ${FORCED_FAILOVER}.`;
    if (mayHaveReleased && !isFailoverNear)
      return advise`If \`rex agent continue\` was run there, ${member} may have commits that no other member has: start it or its agent. If you are certain that its host is down, and give those up, run ${FORCED_FAILOVER}.`;
    return isFailoverNear
      ? "Wait for that."
      : advise`If you are certain that its host is down, run ${FORCED_FAILOVER}.`;
  },
};

/** Set while the successor (`applier`) has log to apply: how much, and the age of its data if that is known. */
export type BacklogFacts = { applier?: string; toApply?: number; unit?: string; ageMs?: number };

function describeBacklog({ applier, toApply, unit, ageMs = 0 }: BacklogFacts): string {
  if (toApply === undefined) return "";
  const age = ageMs >= 1_000 ? `, and is ${formatDuration(ageMs)} behind` : "";
  const hint = unit === "transactions" && age ? " Changes to a large table without a primary key take very long." : "";
  return ` ${applier} still has to apply ${toApply} ${toApply === 1 ? unit?.slice(0, -1) : unit}${age}.${hint}`;
}

const ELECTION_EXAMPLE = {
  deposed: "db1",
  cause: "server-died",
  waitsFor: "nothing" as "nothing" | "reopening" | "promises" | "budget" | "members" | "domains" | "start",
  uncompared: [] as readonly string[],
  awaited: [] as readonly string[],
  heldBackMs: 0,
};
export type ElectionFacts = typeof ELECTION_EXAMPLE & BacklogFacts;

const STALL_EXAMPLE = { member: "db1", policy: "automatic", stallMs: 10_000, logDirectory: "pg_wal" };

function stallRemedy({ member, policy, stallMs }: typeof STALL_EXAMPLE) {
  return policy === "automatic"
    ? `If this lasts for ${stallMs / 1_000} s, another member takes over if one can.`
    : advise`To replace this primary, run ${rex(`datasource ${member} fail`)} and ${FAILOVER}.`;
}

function describeAckCheck(members: readonly string[]): string {
  return `Check the disk of ${joinWithAnd(members)} and its network to the primary, and run \`rex agent --check\` there.`;
}

function describeUnsentLog(members: readonly string[]): string {
  return `Much log has not reached ${joinWithAnd(members)} yet. If VACUUM FULL or a bulk load is writing it, wait or cancel that. Otherwise check the disk and the network there.`;
}

const SYNC_EXAMPLE = {
  /** `k` is how many acknowledgements each commit waits for, and `wanted` how many the operator configured. */
  k: 1,
  wanted: 1,
  members: ["db2", "db3"] as readonly string[],
  streaming: [] as readonly string[],
  missing: ["db2", "db3"] as readonly string[],
  /** A value of `sync_site` with which enough other replicas could acknowledge commits; null if there is none. */
  otherSyncSite: null as string | null,
  /** The primary's name if its server does not respond; otherwise null. */
  hanging: null as string | null,
  /** With `degrade`, how long commits wait at most; otherwise null. */
  degradeMs: null as number | null,
  /** The replicas that stream, and stay out of the sync set because they acknowledged nothing, or are catching up. */
  paused: [] as readonly string[],
  behind: [] as readonly string[],
  /** The replicas of the sync set that stream, and have much log still to receive. */
  backlogged: [] as readonly string[],
};

export const PRIMARY_PROBLEMS = {
  "primary-opening": defineRows<{ member: string } & BacklogFacts>({ member: "db2" })({
    detail: (facts) => `${facts.member} is becoming the primary.${describeBacklog(facts)}`,
    severity: "critical",
    note: "Clients wait for a second or two, or until it has applied what it has received. The message then says how much is left. Do not stop its server: it would begin again.",
  }),
  "primary-silent": withLostSiteRemedy(
    defineRows(PRIMARY_EXAMPLE)({
      ...LOSING_PRIMARY,
      note: "Its server may still serve. In AUTOMATIC another member takes over after [the wait for a lost host](../operate/switching.md#timing). In MAINTENANCE there is no automatic failover.",
    }),
  ),
  "primary-not-writable": defineRows<{ member: string; isRunning: boolean }>({ member: "db1", isRunning: false })({
    detail: ({ member, isRunning }) =>
      `Nobody can write: the server of the primary, ${member}, is ${isRunning ? "read-only" : "not running"}.`,
    remedy: ({ member }) =>
      advise`Its error log and its agent's log say why. To replace this primary, run ${rex(`datasource ${member} fail`)} and ${FAILOVER}.`,
    severity: "critical",
    note: "Usually its agent ends its term within a second. In MAINTENANCE it does not undo what an operator has done to the server.",
  }),
  "primary-ending": withLostSiteRemedy(
    defineRows(PRIMARY_EXAMPLE)({ ...LOSING_PRIMARY, note: "Clients wait." }, { isReporting: true }),
  ),
  "failover-under-way": withLostSiteRemedy(
    defineRows<ElectionFacts>(ELECTION_EXAMPLE)({
      detail: (facts) => {
        const { deposed, waitsFor, awaited, heldBackMs } = facts;
        if (waitsFor === "reopening") return `${describeLeaseExpiry(deposed)} It is becoming the primary again.`;
        if (waitsFor === "start") return `${deposed} is becoming the primary again, and its server is still starting.`;
        if (waitsFor === "domains")
          return `${describePrimaryLoss(facts)}, and ${describeSeveralDomains(facts.uncompared)}.`;
        const more = {
          nothing: ".",
          promises: `: while ${deposed} did not reach the coordinator, other members promised it not to take over. The failover continues when these promises expire.`,
          budget: `. Primaries have failed too often, so this failover is delayed by ${heldBackMs / 1_000} s.`,
          members: `: ${describeMissingAcknowledgers(awaited)}.`,
        };
        return `${describePrimaryLoss(facts)}, and its successor is being chosen${more[waitsFor]}${describeBacklog(facts)}`;
      },
      remedy: (facts) => {
        const { waitsFor, awaited } = facts;
        if (waitsFor === "domains") return severalDomainsRemedy(facts);
        if (waitsFor === "start")
          return advise`To let another member take over instead, run ${rex("cancel")} and ${FAILOVER}.`;
        if (waitsFor === "budget")
          return advise`${FAILOVER} starts it at once. Find out why they fail: ${rex("events")}, and their servers' error logs.`;
        if (waitsFor !== "members") return "";
        return advise`Start ${joinWithAnd(awaited)}. If that is impossible, wait until the failover has timed out, and run ${FORCED_FAILOVER}.`;
      },
      severity: "critical",
      note: "Clients wait. The message says if the failover waits for a member, or is delayed.",
    }),
  ),
  "commits-wait": defineRows(SYNC_EXAMPLE)({
    detail: ({ k, members, streaming }) => {
      const none = members.length === 1 ? "it is not" : "none of them is";
      const seen = streaming.length === 0 ? none : `only ${joinWithAnd(streaming)} is`;
      const why = streaming.length < k ? `${seen} seen to replicate` : "too few acknowledgements arrive";
      return `Each commit waits for ${members.length === 1 ? "" : `${k} of `}${joinWithAnd(members)}, and ${why}.`;
    },
    remedy: ({ k, wanted, members, streaming, missing, otherSyncSite, hanging, degradeMs, backlogged }) => {
      if (hanging)
        return advise`The server of ${hanging} does not answer, so no replica can connect. If this lasts, run ${rex(`datasource ${hanging} fail`)} and ${rex(`datasource ${hanging} recover`)}.`;
      const check = backlogged.length > 0 ? describeUnsentLog(backlogged) : describeAckCheck(members);
      const repair = streaming.length < k ? `Bring ${joinWithAnd(missing)} back.` : check;
      if (degradeMs !== null) return `${repair} Commits continue by themselves after ${degradeMs / 1_000} s.`;
      return otherSyncSite
        ? advise`${repair} To let the other replicas acknowledge instead, run ${rex(`set sync_site ${otherSyncSite}`)}.`
        : advise`${repair} To let writers continue unprotected while replicas are missing, run ${rex(`set durability sync ${wanted} degrade`)}.`;
    },
    severity: "critical",
    note: "**Writers hang.** Nothing is lost.",
  }),
  "sync-degraded": defineRows<typeof SYNC_EXAMPLE & { isDefault?: boolean }>(SYNC_EXAMPLE)(
    {
      detail: ({ k, wanted }) =>
        k === 0
          ? "No replica acknowledges commits, so the newest are on the primary alone. If its host is lost, no member takes over automatically."
          : `Only ${k} instead of ${wanted} replicas acknowledge each commit.`,
      remedy: ({ missing, paused, behind, wanted, isDefault }) => {
        if (missing.length > 0) return `Bring ${joinWithAnd(missing)} back.`;
        if (paused.length > 0)
          return advise`${joinWithAnd(paused)} acknowledged nothing, and is tried again later. ${describeAckCheck(paused)} To try at once, run ${rex(`set durability ${isDefault ? "default" : `sync ${wanted} degrade`}`)}.`;
        return behind.length > 0 ? `Wait until ${joinWithAnd(behind)} has caught up.` : "";
      },
      severity: "warning",
      note: "Writers continue. Commits that only the primary has are lost if its disk is.",
    },
    { k: 0 },
  ),
  "not-accepting": defineRows(STALL_EXAMPLE)({
    detail: ({ member }) => `The server of ${member} answers no new connection. Open sessions may still work.`,
    remedy: (facts) =>
      advise`Check whether its main process is stopped by a signal or a debugger. ${stallRemedy(facts)}`,
    severity: "critical",
    note: "**New clients hang.** `kill -CONT` continues a stopped process. The timeout is `stall_ms`.",
  }),
  "commit-stalled": defineRows<typeof STALL_EXAMPLE & { disk?: "full" | "freed"; isSilent?: true }>(STALL_EXAMPLE)({
    detail: ({ member, disk, isSilent }) => {
      if (isSilent) return `Commits on ${member} may hang: its server does not answer its agent.`;
      const causes = { full: "its disk is full", freed: "its disk was full, and has room again" };
      return `Commits on ${member} hang: ${disk ? causes[disk] : "its disk may no longer respond"}.`;
    },
    remedy: (facts) => {
      if (facts.disk === "freed") return "Wait: the server tries again within a minute.";
      if (facts.disk === "full") return "Free space there, and do not stop the server: it continues by itself.";
      const orLock = facts.isSilent ? ", and whether a session has locked a system table" : "";
      return advise`Check the disk that holds ${facts.logDirectory}${orLock}. ${stallRemedy(facts)}`;
    },
    severity: "critical",
    note: "**Writers hang.** The timeout is `stall_ms`.",
  }),
};
