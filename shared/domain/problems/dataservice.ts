/**
 * Problems with the bootstrap and with the coordinator, and conditions that would prevent a failover or make it worse.
 */
import { toSettingName } from "../settings.ts";
import { joinWithAnd, rex, defineRows, advise, type Severity } from "./declare.ts";
import { describeMissingCommits, MISSING_EXAMPLE } from "./missing-commits.ts";

export type BootstrapFacts = {
  dataservice: string;
  primary: string;
  members: readonly string[];
  /** The server setting that makes commits wait for replicas, and for how many replicas they wait. */
  setting?: string;
  k?: number;
  /**
   * `unplaced` lists the `members` whose agents report but whose servers have no position. `causes` has the reason for
   * each.
   */
  unplaced?: readonly string[];
  causes?: readonly string[];
};
const BOOTSTRAP_EXAMPLE: BootstrapFacts = { dataservice: "alpha", primary: "db1", members: ["db2"] };
const STANDBY_NAMES = "synchronous_standby_names";

function listUnreported({ members, unplaced = [] }: BootstrapFacts): string[] {
  return members.filter((member) => !unplaced.includes(member));
}

function describeAwaitedMembers(facts: BootstrapFacts): string {
  const { unplaced = [], causes = [] } = facts;
  const silent = listUnreported(facts).join(", ");
  const parts = [
    ...(silent === "" ? [] : [`waiting for reports of ${silent}`]),
    ...unplaced.map((member, index) => `the server of ${member} has no position (${causes[index]})`),
  ];
  if (parts.length === 0) return "it is being bootstrapped";
  return `${parts.join("; ")}${unplaced.length > 0 ? ". `ls` has the remedy" : ""}`;
}

function describeExistingSyncSetting(members: string, { setting = STANDBY_NAMES, k = 1 }: BootstrapFacts): string {
  const off =
    setting === STANDBY_NAMES
      ? `\`ALTER SYSTEM SET ${setting} = ''\` and \`SELECT pg_reload_conf()\``
      : `\`SET GLOBAL ${setting} = 0\``;
  return `${setting} of ${members} makes commits wait for more replicas than the dataservice's durability does, so they would hang or lose that protection. To keep it, run \`set durability sync ${k}\`. To give it up, run ${off} there`;
}

/**
 * Declares a problem that blocks the bootstrap. The text from `describeBlocker` is also the status's `founding.detail`.
 */
function bootstrapRow(
  describeBlocker: (members: string, primary: string, facts: BootstrapFacts) => string,
  note: string,
  severity: Severity = "warning",
) {
  const why = (facts: BootstrapFacts) => describeBlocker(facts.members.join(", "), facts.primary, facts);
  const detail = (facts: BootstrapFacts) => `${facts.dataservice} is not bootstrapped yet: ${why(facts)}.`;
  return { ...defineRows(BOOTSTRAP_EXAMPLE)({ detail, severity, note }), why };
}

export const BOOTSTRAP_PROBLEMS = {
  "not-founded": {
    ...bootstrapRow(
      (_members, _primary, facts) => describeAwaitedMembers(facts),
      "`rex agent --check` there says why it does not report.",
      "info",
    ),
    remedy: (facts: BootstrapFacts) =>
      listUnreported(facts).length === 0
        ? ""
        : `Start the agent of ${joinWithAnd(listUnreported(facts))}; its log says why it does not report.`,
  },
  "several-systems": bootstrapRow(
    () =>
      "its members' servers are not copies of one server (their system identifiers differ): replace the wrong ones with clones of the primary",
    "Every member must be a clone of the primary.",
  ),
  "member-has-an-epoch": bootstrapRow(
    (members) =>
      `${members} belonged to a dataservice before: if it was this one, and the coordinator has lost its storage, delete the dataservice and create it again with \`--restored\``,
    "Its agent's state directory records an epoch.",
  ),
  "another-member-is-writable": bootstrapRow(
    (members, primary) => `${members} accepts writes, and ${primary} is to be the primary`,
    "Make `db2` a replica, or name it as the first primary: `failover to db2`.",
  ),
  "another-member-is-unclear": bootstrapRow(
    (members) =>
      `the server of ${members} does not answer, and may accept writes: its error log says why. Fix that, or stop the server`,
    "No agent fences a server before the bootstrap.",
  ),
  "primary-not-running": bootstrapRow(
    (_, primary) => `start the server of ${primary}, or name another first primary: \`failover to MEMBER\``,
    "No agent starts a server before the bootstrap.",
  ),
  "another-member-is-ahead": bootstrapRow(
    (members, primary) =>
      `${members} has writes that ${primary} lacks. To keep them, run \`failover to MEMBER\` with its name. To discard them, run \`failover to ${primary} --force\``,
    "A first primary that does not accept writes yet must have all that the others have.",
  ),
  "commits-would-wait": bootstrapRow(
    (members, _, facts) => describeExistingSyncSetting(members, facts),
    "Also for the semi-synchronous replication of MariaDB and MySQL.",
  ),
  "server-id-reset": bootstrapRow(
    (_, primary) =>
      `the binary log of ${primary} holds what an earlier dataservice wrote, and ${primary} now writes under a server_id of its own, so its replicas would be treated as diverged. Run \`SET GLOBAL read_only = 1\` there: it is then made primary under a new server_id, and clients reconnect`,
    "MariaDB.",
  ),
  "host-only-watches": bootstrapRow(
    (members) => `another manager acts on ${members}, or the agent there was set up only to watch`,
    "To try Interrex beside another manager, create the dataservice with `--watch`.",
  ),
  "not-synchronous": bootstrapRow(
    () =>
      "a commit of MariaDB can wait for one replica only: delete the dataservice, and create it again with `--sync 1`",
    "MariaDB.",
  ),
};

const coordinatorRow = defineRows({ awaited: ["db3"] as readonly string[] });
const outdatedRow = defineRows<{ awaited: readonly string[]; hasPair: boolean }>({ awaited: ["db3"], hasPair: false });
const whyOutdated = (hasPair: boolean): string =>
  hasPair ? "This coordinator's copy of the state was outdated" : "The coordinator's storage was restored";
const standbyRow = defineRows({ url: "https://mon2:8787", hosts: ["db3"] as readonly string[] });
const atStandbyRow = defineRows({
  url: "https://mon1:8787",
  ownUrl: "https://mon2:8787",
  hosts: ["db3"] as readonly string[],
});

const FORCE_TAKEOVER = advise`If that coordinator and these members are lost, make sure that they stay down, and run ${rex("takeover --force")}.`;

export const COORDINATOR_PROBLEMS = {
  "coordinator-taking-over": coordinatorRow({
    detail: ({ awaited }) =>
      `The coordinator was moved or told to take over. There is no failover until it has a report from ${joinWithAnd(awaited)}.`,
    remedy: () =>
      advise`Give these agents the coordinator's address, and restart them. If these members are lost and no other coordinator runs, run ${rex("takeover --force")}.`,
    severity: "warning",
    note: "The primary continues to accept writes. Routers need the new address too.",
  }),
  "coordinator-superseded": coordinatorRow({
    detail: () => "Another coordinator has taken over. This one is no longer active, and what it shows is outdated.",
    remedy: () =>
      advise`Give every agent the address of the other coordinator, and stop this one. To keep this one instead, run ${rex("takeover")}.`,
    severity: "warning",
    note: "Members obey only the newer one, so there is no split brain.",
  }),
  "coordinator-standby": atStandbyRow({
    detail: ({ url }) =>
      `This is the standby of ${url}. Members report here only when that coordinator does not answer.`,
    severity: "info",
    note: "It takes over automatically when the members get no answer from the active coordinator.",
  }),
  "standby-waits": atStandbyRow({
    detail: ({ url, hosts }) =>
      `Agents get no answer from ${url}. This standby takes over when it gets the same report from ${joinWithAnd(hosts)}.`,
    remedy: ({ url, ownUrl, hosts }) =>
      advise`Bring ${url} back, or let ${joinWithAnd(hosts)} reach ${ownUrl}: start the host and its agent, or, if they run, fix the connection that \`rex agent --check\` there reports as failing. ${FORCE_TAKEOVER}`,
    severity: "critical",
    note: "It waits because the other coordinator could still promote that member. Writes may have stopped.",
  }),
  "standby-removed": standbyRow(
    {
      detail: ({ url }) =>
        `This coordinator is no longer a standby of ${url}. It receives no updates and never takes over, so what it shows is outdated.`,
      remedy: ({ url }) => `Use ${url}, and stop this one: \`systemctl disable --now interrex-coordinator\`.`,
      severity: "info",
      note: "After `remove-standby` or a move. While it runs, it refers agents that were away to the other.",
    },
    { url: "https://mon1:8787" },
  ),
  "standby-missing": standbyRow({
    detail: ({ url }) =>
      `The standby coordinator at ${url} has no current copy of the state. If it takes over, the latest changes are undone.`,
    remedy: () =>
      "Check that it runs, and read the log of both coordinators. If its host is gone, set up another standby.",
    severity: "warning",
    note: "If the coordinator is lost now, nothing fails over.",
  }),
  "standby-unknown": standbyRow({
    detail: ({ url, hosts }) => `The address of the standby coordinator, ${url}, is unknown to ${joinWithAnd(hosts)}.`,
    remedy: () => "If this lasts, read the agent's log there.",
    severity: "info",
    note: "Agents learn it with their next poll. The standby cannot take over before.",
  }),
  "no-member-heard": coordinatorRow({
    detail: ({ awaited }) =>
      `No member (${joinWithAnd(awaited)}) reports to the coordinator, so this status is outdated. The coordinator may itself be cut off, while the primary still serves.`,
    remedy: () =>
      "Check the network of the coordinator's host first, then whether the members' hosts and agents run. Do not force a failover until you know.",
    severity: "critical",
    note: "Members that reach each other keep their primary, so do not force a failover until you know their state. Other problems are hidden until a member reports.",
  }),
  "coordinator-restoring": outdatedRow({
    detail: ({ awaited, hasPair }) =>
      `${whyOutdated(hasPair)}: it makes no decisions until every member has reported.${awaited.length === 0 ? "" : ` It waits for ${joinWithAnd(awaited)}.`}`,
    remedy: ({ awaited }) =>
      awaited.length === 0
        ? ""
        : advise`Start the agent there. If no server can be running there, run ${rex("restored --force")}.`,
    severity: "warning",
    note: "The primary continues to accept writes. If it fails, there is no failover.",
  }),
  "coordinator-restored": outdatedRow({
    detail: ({ hasPair }) => `${whyOutdated(hasPair)}: the last requests of operators may be lost.`,
    remedy: () =>
      advise`Check every member's state, \`settings\` and \`token ls\`, then run ${rex("set policy automatic")}.`,
    severity: "warning",
    note: "The policy is MANUAL, so there is no automatic failover. A `fail` or `shun` may be missing. A standby that took over says that its copy was outdated.",
  }),
};

const FORECAST_EXAMPLE = {
  primary: "db1",
  policy: "manual",
  /** The best candidate, or the members that block the failover. */
  members: ["db2"] as readonly string[],
  lossLimit: 1_048_576,
  lossUnit: "bytes",
  heldBackMs: 4_000,
};
/** `lacksUnlogged` is set if one of `members` is missing transactions that the primary has not logged. */
export type ForecastFacts = typeof FORECAST_EXAMPLE & { lacksUnlogged?: boolean };
const forecastRow = defineRows<ForecastFacts>(FORECAST_EXAMPLE);
const describeNoTakeover = ({ primary }: ForecastFacts): string => `If ${primary} fails now, no member takes over`;

export const SHUN_DIVERGED_REMEDY = "Shun the member whose writes may be lost: `datasource MEMBER shun`.";

/** The problems that a failover would run into if the primary failed now. */
export const FAILOVER_FORECASTS = {
  "no-candidate": forecastRow(
    {
      detail: (facts) =>
        `${describeNoTakeover(facts)}: ${facts.members.length === 0 ? "none is eligible" : `${joinWithAnd(facts.members)} has the most log, but cannot be promoted`}.`,
      remedy: () => advise`${rex("why")} shows the reason for each member.`,
      severity: "warning",
      note: "A failure of the primary would be an outage.",
    },
    { members: [] },
  ),
  "no-candidate-in-site": forecastRow({
    detail: (facts) => `${describeNoTakeover(facts)} automatically: no other member in its site can.`,
    remedy: () =>
      advise`Add or recover a member there. To let failovers leave the site, run ${rex("set site_failover automatic")}.`,
    severity: "warning",
    note: "A crashed server is started again. A lost host needs an operator.",
  }),
  "not-automatic": forecastRow({
    detail: (facts) => `${describeNoTakeover(facts)} automatically: the policy is ${facts.policy.toUpperCase()}.`,
    remedy: () => advise`Run ${rex("set policy automatic")}.`,
    severity: "info",
    note: "Usual during maintenance.",
  }),
  "read-quorum-missing": forecastRow({
    detail: (facts) =>
      `${describeNoTakeover(facts)} until ${joinWithAnd(facts.members)} can be asked for the last acknowledged writes.`,
    remedy: ({ members }) => `Bring ${joinWithAnd(members)} back.`,
    severity: "warning",
    note: "With synchronous durability.",
  }),
  "candidates-diverged": forecastRow(
    {
      detail: (facts) => `${describeNoTakeover(facts)}: ${joinWithAnd(facts.members)} hold different transactions.`,
      remedy: () => SHUN_DIVERGED_REMEDY,
      severity: "warning",
      note: "Interrex does not choose whose writes to lose.",
    },
    { members: ["db2", "db3"] },
  ),
  "loss-exceeds-limit": forecastRow({
    detail: (facts) =>
      `${describeNoTakeover(facts)} automatically: ${joinWithAnd(facts.members)} lacks ${facts.lacksUnlogged ? `transactions that ${facts.primary} has not logged` : `more than the ${facts.lossLimit} ${facts.lossUnit} that may be lost`}.`,
    remedy: ({ members, lossUnit, lacksUnlogged }) =>
      lacksUnlogged
        ? advise`Run ${rex(`datasource ${joinWithAnd(members)} provision`)}.`
        : `Find out why ${joinWithAnd(members)} lags, or raise max_loss_${lossUnit}.`,
    severity: "warning",
    note: "With asynchronous durability.",
  }),
  "commits-missing": defineRows({ ...MISSING_EXAMPLE, members: ["db2"] as readonly string[] })({
    detail: (facts) =>
      `If the host of ${facts.holder} is lost now, no member takes over automatically: ${describeMissingCommits(facts)}.`,
    remedy: ({ missingCause, successor }) =>
      missingCause === "unlogged" || missingCause === "filtered"
        ? advise`Remove the cause, and run ${rex(`datasource ${successor} provision`)}.`
        : `This ends when ${successor} has caught up, and commits wait for it.`,
    severity: "warning",
    note: "With synchronous durability. Writes would wait for that host, or for `failover --accept-loss`.",
  }),
  "failover-held-back": forecastRow({
    detail: ({ primary, members, heldBackMs }) =>
      `If ${primary} fails now, ${joinWithAnd(members)} takes over ${heldBackMs / 1_000} s later: primaries have failed too often recently.`,
    remedy: () => advise`Find out why they fail: ${rex("events")}, and their servers' error logs.`,
    severity: "info",
    note: "The outage would be longer.",
  }),
};

const RUN_CHECK_MANUALLY = () => "Run `rex agent --check` there.";

const STALE_CHECK_EXAMPLE = {
  /** The time since the last check; null if there was none. */
  age: "3 h" as string | null,
  why: "due" as "due" | "silent" | "busy" | "changed",
};
export type StaleCheckFacts = typeof STALE_CHECK_EXAMPLE;
const staleCheckRow = defineRows(STALE_CHECK_EXAMPLE);
const describeLastCheck = ({ age }: StaleCheckFacts): string =>
  age === null ? "not checked" : `last checked ${age} ago`;

const UNCHECKED = {
  detail: (facts: StaleCheckFacts) =>
    describeLastCheck(facts) +
    {
      silent: ": no report can come while the agent is silent.",
      busy: ": no check runs during a failover, a switch or its recovery.",
      changed: ", before the last change.",
      due: facts.age === null ? " yet." : ".",
    }[facts.why],
  remedy: ({ why }: StaleCheckFacts) =>
    why === "silent" || why === "busy" ? "" : advise`Run ${rex("validate")}, which asks for a check.`,
  severity: "info" as const,
  note: "Advisory. The results for that host may be out of date.",
};

/** Conditions that do no harm while the primary is up, but would make a failover worse. */
export const FAILOVER_RISKS = {
  "promises-in-use": defineRows<{
    primary: string;
    members: readonly string[];
    forS: number;
    isAfterTakeover: boolean;
  }>({
    primary: "db1",
    members: ["db2"],
    forS: 4,
    isAfterTakeover: false,
  })({
    detail: ({ primary, members, forS, isAfterTakeover }) =>
      `${isAfterTakeover ? "This coordinator took over" : `The agent of ${primary} did not reach the coordinator`} a moment ago: ${members.length > 0 ? `${joinWithAnd(members)} cannot` : "no member can"} replace ${primary} within the next ${forS} s, unless that agent reports a failure.`,
    remedy: ({ primary, isAfterTakeover }) =>
      isAfterTakeover ? "" : `If this happens again, check the network between ${primary} and the coordinator.`,
    severity: "info",
    note: "A failover waits until the members' promises have expired. It fails `validate` only if they outlast a lease. After a takeover it needs no action.",
  }),
  "replay-late": defineRows({ member: "db2", log: "WAL" })({
    detail: ({ member, log }) => `${member} has a large backlog of ${log} to apply, which would delay its promotion.`,
    remedy: () => "Look for a long query there, a configured delay or a slow disk.",
    severity: "warning",
    note: "It accepts writes only when all of that is applied.",
  }),
  "settings-conflict": defineRows({ key: "suspicionMs", value: 500, advice: "use at least 2000" })({
    detail: ({ key, value }) => `The setting ${toSettingName(key)} is ${value}, and contradicts others.`,
    remedy: ({ key, advice }) => `Run \`set ${toSettingName(key)} VALUE\`, and ${advice}.`,
    severity: "warning",
    note: "A healthy member would be marked FAILED between two polls.",
  }),
  "clock-differs": defineRows({ member: "db2", aheadMs: 63_000 })({
    detail: ({ member, aheadMs }) =>
      `The clock of ${member} is ${Math.round(Math.abs(aheadMs) / 1_000)} s ${aheadMs > 0 ? "ahead of" : "behind"} the coordinator's.`,
    remedy: () =>
      "Synchronize it with chronyd or systemd-timesyncd. The age of replicas' data is measured wrongly meanwhile, and a step forward by more than the timing tolerates stops a primary.",
    severity: "warning",
    note: "A constant offset does not affect leases, but a large step forward stops a primary.",
  }),
  "host-check": defineRows({
    requirement: "hot-standby",
    check: "hot_standby",
    found: "it is off",
    advice: "turn it on",
  })({
    detail: ({ check, found }) => `check '${check}': ${found}`,
    remedy: ({ advice }) => advice,
    severity: "warning",
    note: "A line of `rex agent --check`, after the names of the hosts; the fact `requirement` is its stable code. A FAIL makes `validate` exit with 1. A WARN is listed under `WARNINGS`, and does not.",
  }),
  "check-timed-out": defineRows({ ...STALE_CHECK_EXAMPLE, timeoutS: 20 })({
    detail: (facts) => `${describeLastCheck(facts)}: the agent's check did not report within ${facts.timeoutS} s.`,
    remedy: RUN_CHECK_MANUALLY,
    severity: "warning",
    note: "The result is unknown, so `validate` exits with 1. The agent's log says why.",
  }),
  "check-missing": staleCheckRow(UNCHECKED, { age: null }),
  "check-old": staleCheckRow(UNCHECKED),
};
