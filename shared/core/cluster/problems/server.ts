/** Problems that agents report about their servers, and problems of replicas that are still ONLINE. */
import type { Poll } from "../../../domain/messages.ts";
import type { MemberName } from "../../../domain/names.ts";
import { emit, type StepContext } from "../context.ts";
import { NOT_LOWER_ON_STANDBYS } from "../../../domain/engines.ts";
import { isHeard, livingPrimary } from "../datasources.ts";
import { isOnlyOfDurability } from "../durability/observed.ts";
import { askedFor } from "../durability/sync-sets.ts";
import { factsOfEngine } from "../engines.ts";
import { waitsForNobody } from "../failover/bootstrap.ts";
import type { ClusterState, MemberRecord } from "../state.ts";
import { listed, type ProblemView } from "./view.ts";

type Words = Pick<ProblemView, "detail" | "remedy">;

export const COMMIT_STALLED = "commit-stalled";

/** A commit that takes longer is reported as stalled. It normally takes milliseconds. */
const COMMIT_MS = 2_000;
/** The same for a new connection. Its time counts from the first probe that found it unanswered. */
const ACCEPT_MS = 500;

/** The problems that a member's agent reports about its server, in the agent's own words where none are better. */
export function serverProblems(state: ClusterState, member: MemberName): ProblemView[] {
  const health = state.live.hosts[member]?.poll.server?.health;
  if (!health || !isHeard(state, member)) return [];
  // Without a primary no replica can stream, and its server is not to blame.
  const troubles = health.troubles.filter((trouble) => {
    const { code } = trouble;
    if (isOnlyOfDurability(trouble)) return askedFor(state.durable) !== null;
    if (code === "own-standby-names") return state.durable.durability === "async" && waitsForNobody(state, member);
    // The founding names it with another remedy.
    if (code === "server-id-reset") return state.durable.phase.kind !== "founding";
    return code !== "not-streaming" || livingPrimary(state) !== null;
  });
  const reported = troubles.map(({ code, detail, remedy = "" }): ProblemView => {
    const words = wordsOf(state, { member, code, detail });
    return { member, code, detail: words?.detail ?? `${member}: ${detail}`, remedy: words?.remedy ?? remedy };
  });
  const isStalled = livingPrimary(state) === member && (health.commitWaitMs ?? 0) >= COMMIT_MS;
  if (isStalled) return [stalled(state, member), ...reported];
  const isClosed = livingPrimary(state) === member && (health.acceptWaitMs ?? 0) >= ACCEPT_MS;
  return isClosed ? [notAccepting(state, member), ...reported] : reported;
}

/** Logs that a server has begun to refuse its agent. No state changes by that, so no other event would tell. */
export function emitRefusedLogin(work: StepContext, poll: Poll, before: Poll | undefined): void {
  const refusalIn = (sent?: Poll) => sent?.server?.health.troubles.find(({ code }) => code === "login-refused");
  const trouble = refusalIn(poll);
  if (!trouble || refusalIn(before)) return;
  const member = poll.host;
  const words = wordsOf(work, { member, ...trouble });
  if (words) emit(work, { kind: "login-refused", member, ...words });
}

function wordsOf(
  state: ClusterState,
  { member, code, detail }: { member: MemberName; code: string; detail: string },
): Words | undefined {
  if (code === "restart-pending" && livingPrimary(state) === member) return primaryRestart(member, detail);
  const { title, log } = factsOfEngine(state, member);
  const known = log === "binlog" && Object.hasOwn(BINLOG_TROUBLES, code) ? BINLOG_TROUBLES : TROUBLES;
  return Object.hasOwn(known, code) ? known[code]?.(member, detail, title) : undefined;
}

function pendingRestart(member: MemberName, said: string): Words {
  return {
    detail: `Settings of ${member} wait for a restart of its server: ${said}`,
    remedy: "Type `restart --rolling --pending`: no client is refused meanwhile.",
  };
}

/** Agents report the names of such settings, not their values: it is not known whether one is raised. */
function primaryRestart(member: MemberName, said: string): Words {
  const { detail, remedy } = pendingRestart(member, said);
  const required = said.split(", ").filter((name) => NOT_LOWER_ON_STANDBYS.includes(name));
  if (required.length === 0) return { detail, remedy };
  const first = `If you raise ${listed(required)}, do so on every replica first: one with less than its primary stops applying the log.`;
  return { detail, remedy: `${first} ${remedy}` };
}

function stalled({ durable, live }: ClusterState, member: MemberName): ProblemView {
  const { log } = factsOfEngine({ live }, member);
  return {
    member,
    code: COMMIT_STALLED,
    detail: `Commits on ${member} hang: its disk may no longer respond.`,
    remedy: `Look at the disk of its log (${log}). ${afterStall(durable, member)}`,
  };
}

/** Spec: FENCE-8 */
function notAccepting({ durable }: ClusterState, member: MemberName): ProblemView {
  return {
    member,
    code: "not-accepting",
    detail: `The server of ${member} answers no new connection. Open sessions may still work.`,
    remedy: `Check whether its main process is stopped by a signal or a debugger. ${afterStall(durable, member)}`,
  };
}

function afterStall({ policy, settings }: ClusterState["durable"], member: MemberName): string {
  return policy === "automatic"
    ? `If it stays so for ${settings.stallMs / 1_000} s, another member takes over.`
    : `To give it up, type \`datasource ${member} fail\` and \`failover\`.`;
}

type Troubles = Record<string, (member: MemberName, said: string, engine: string) => Words>;

const TROUBLES: Troubles = {
  "login-refused": (member, said) => ({
    detail: `The server of ${member} refuses its agent's login: ${said}`,
    remedy:
      "Add a line that admits this role to the file that is named, then run `SELECT pg_reload_conf()` there. Clients are served meanwhile.",
  }),
  "question-refused": (member, said) => ({
    detail: `The server of ${member} does not answer its agent's questions: ${said}`,
    remedy: "The agent's role must be a superuser. Clients are served meanwhile.",
  }),
  "server-stopping": (member, said) => ({
    detail: `The server of ${member} is being stopped: ${said}. New connections wait.`,
    remedy: "",
  }),
  "no-connection-free": (member, said, engine) => ({
    detail: `${engine} on ${member} has no free connection: ${said}`,
    remedy: "End sessions that nobody needs, or raise max_connections with its next restart.",
  }),
  "replay-paused": (member, said) => ({
    detail: `${member} receives the log and does not apply it: ${said}`,
    remedy: said.includes("the primary's is")
      ? `Give ${member} at least the primary's values, and restart its server.`
      : `Run \`select pg_wal_replay_resume()\` on ${member}.`,
  }),
  "replay-failed": (member, said) => ({
    detail: `${member} has stopped applying the log at an error: ${said}`,
    remedy: `If its data differs from the primary's, \`datasource ${member} provision\` replaces it by a copy.`,
  }),
  "events-disabled": (member, said) => ({
    detail: `${member} does not run events that were created on another server: ${said}`,
    remedy:
      "For each that is to run: `ALTER DEFINER = ACCOUNT EVENT NAME ENABLE`, with its present definer, or it gets your rights. `DISABLE` the others.",
  }),
  "log-incomplete": (member, said) => ({
    detail: `${member} does not log all that it replicates, and so cannot take over: ${said}`,
    remedy: `Write \`log_bin = binlog\` and \`log_slave_updates = 1\` to the option file of ${member}, and restart its server.`,
  }),
  "log-stopped": (member, said) => ({
    detail: `${member} has ceased to write its binary log, and nobody else receives what it writes: ${said}`,
    remedy: `Do not fail over. The log of its server says why. Once that is mended, restart the server in MAINTENANCE, by hand. Then \`datasource MEMBER provision\` for each replica of ${member}: it lacks what was written meanwhile.`,
  }),
  "several-domains": (member, said) => ({
    detail: `${member} cannot be compared with other members, and so not take over: ${said}`,
    remedy:
      "Let all sessions write in one domain (gtid_domain_id). Once the logs with the other are purged, `FLUSH BINARY LOGS DELETE_DOMAIN_ID=(N)` on every member removes it.",
  }),
  "server-id-reset": (member, said) => ({
    detail: `What ${member} writes is taken for a divergence: ${said}`,
    remedy: "`switch` to another member, which then writes under a new server_id.",
  }),
  "no-service-table": (member, said) => ({
    detail: `${member} does not say which dataservice it belongs to: ${said}`,
    remedy: `Create that table on the primary: \`rex agent --check\` on ${member} prints the statements.`,
  }),
  "not-streaming": (member, said) => ({
    detail: `${member} does not receive the log: ${said}`,
    remedy: "The log of its server says more.",
  }),
  "slot-let-go": (member, said) => ({
    detail: `${member} has dropped the replication slot of a member that is away or far behind: ${said}`,
    remedy: "Once it is back, `recover` lets it follow again, by a rebuild if need be.",
  }),
  "slot-refused": (member, said) => ({
    detail: `${member} cannot create a replication slot for another member: ${said}`,
    remedy: `Raise max_replication_slots on ${member}; replication goes on without meanwhile.`,
  }),
  "slot-holds-log": (member, said) => {
    const [detail, command] = said.split(": ");
    return {
      detail: `An unused replication slot is filling the disk of ${member}: ${detail}`,
      remedy: `Run \`${command}\` there.`,
    };
  },
  "own-standby-names": (member, said) => ({
    detail: `Commits on ${member} hang whenever it is the primary: its synchronous_standby_names is ${said}, and no member has such a name`,
    remedy:
      "Run `ALTER SYSTEM SET synchronous_standby_names = ''; SELECT pg_reload_conf()` there. For synchronous commits type `set durability sync 1` instead.",
  }),
  "promise-missing": (member, said) => ({
    detail: `${member} had to stop writing: ${said}.`,
    remedy:
      "Start the agents of the members that are named. While the coordinator is away, the primary may write only if every member that could replace it answers.",
  }),
  "certificate-ends": (member, said) => ({
    detail: `The server certificate of ${member} ends: ${said}. Then clients and replicas that verify it are refused.`,
    remedy: `Renew it, and run \`select pg_reload_conf()\` on ${member}.`,
  }),
  "disk-low": (member, said) => ({
    detail: `A disk of ${member} is nearly full: ${said}`,
    remedy: "Make room there. Never delete files in pg_wal.",
  }),
  "restart-pending": pendingRestart,
  "disk-full": (member, said) => ({
    detail: `A disk of ${member} is full: ${said}`,
    remedy: "Make room there. Never delete files in pg_wal.",
  }),
};

const PURGE =
  "Make room there: `PURGE BINARY LOGS TO 'FILE'` removes the binary logs before FILE. Keep those that a replica or a backup still needs. Never delete these files yourself.";

/** What is done otherwise on MariaDB and MySQL. */
const BINLOG_TROUBLES: Troubles = {
  "replay-paused": (member, said) => ({
    detail: `${member} receives the log and does not apply it: ${said}`,
    remedy: `Unless a backup is running there, run \`START REPLICA SQL_THREAD\` on ${member}.`,
  }),
  "login-refused": (member, said) => ({
    detail: `The server of ${member} refuses its agent's login: ${said}`,
    remedy:
      "If that account has a password, write it to the account's group in the agent's password_file. Clients are served meanwhile.",
  }),
  "question-refused": (member, said) => ({
    detail: `The server of ${member} does not answer its agent's questions: ${said}`,
    remedy:
      "`rex agent --check` on its host names the rights that the agent's account lacks. Clients are served meanwhile.",
  }),
  "disk-low": (member, said) => ({ detail: `A disk of ${member} is nearly full: ${said}`, remedy: PURGE }),
  "disk-full": (member, said) => ({ detail: `A disk of ${member} is full: ${said}`, remedy: PURGE }),
};

/** The problem of a replica that is still ONLINE; null if it is well. The report of its own agent says more. */
export function unseenProblem(state: ClusterState, { name: member, role }: MemberRecord): ProblemView | null {
  const host = state.live.hosts[member];
  if (role === "primary" || state.durable.phase.kind !== "reigning") return null;
  if (!isHeard(state, member)) {
    const remedy = "Start it, or its host; its log says why it ended or cannot reach the coordinator.";
    return { member, code: "agent-silent", detail: `The agent of ${member} is not heard.`, remedy };
  }
  const server = host?.poll.server;
  if (server?.report.state === "stopped") {
    const remedy = `Start it, or type \`datasource ${member} recover\`.`;
    return { member, code: "dataserver-stopped", detail: `The server of ${member} is stopped.`, remedy };
  }
  if (server?.report.state === "unresponsive") {
    const remedy = "Look at its host and at the log of the server.";
    return { member, code: "no-answer", detail: `The server of ${member} does not answer its agent.`, remedy };
  }
  return null;
}
