/**
 * Lists what a dataservice still lacks for production, each item with the commands that fix it. No decision depends on
 * this. It cannot see whether a person reads the messages, or whether the file of the coordinator's backup still
 * exists. A rotation of the administrator's token alone does not outdate that backup. Spec: VALIDATE-3
 */
import { NOT_KEPT } from "../../../domain/cut-forecast.ts";
import { formatDuration } from "../../../domain/durations.ts";
import type { Poll } from "../../../domain/messages.ts";
import { joinWithAnd } from "../../../domain/problems/declare.ts";
import {
  PRODUCTION_TOPICS,
  type ProductionItem,
  type ProductionTopic,
  type ShellCommand,
  UNKNOWN_LACK,
} from "../../../domain/production.ts";
import { TEAMS_ADVICE } from "../../../domain/teams.ts";
import { isReporting } from "../members/datasources.ts";
import { describeStandby } from "../coordinators/standby.ts";
import { listBackupViews } from "../jobs/archive.ts";
import { backupSummary, backupWarnings } from "../problems/backups.ts";
import type { ClusterState } from "../state/state.ts";

/** What the coordinator knows outside its state machine. */
export interface ProductionContext {
  isSelfHosted: boolean;
  /**
   * The enabled webhooks that get problems or heartbeats. `isAccepted` means that the receiver has accepted the last
   * message.
   */
  webhooks: { id: string; hasMessages: boolean; isAccepted: boolean; isHeartbeat?: boolean; mayBeUnseen?: boolean }[];
  /** The last `coordinator backup`. `standby` is the address that the standby had at that time. */
  backup: { wallMs: number; standby: string | null; isOutdated: boolean } | null;
}

type TopicResult = Omit<ProductionItem, "topic">;

const met = (detail: string): TopicResult => ({ lacks: null, detail, commands: [] });
const unmet = (lacks: string, detail: string, ...commands: ShellCommand[]): TopicResult => ({
  lacks,
  detail,
  commands,
});
const rex = (args: string, host: string | null = null): ShellCommand => ({ host, line: `rex ${args}` });
const setupOn = (hosts: string[], option: string): ShellCommand[] =>
  hosts.map((host) => rex(`agent setup ${option} --apply`, host));

/**
 * Lists the members whose last poll fails `isWanted`. The primary comes last, so that restarting them in this order
 * moves it only once.
 */
function membersWithout({ durable, live }: ClusterState, isWanted: (poll: Poll) => boolean): string[] {
  const isPrimary = (name: string): number =>
    Number(durable.phase.kind === "reigning" && durable.phase.primary === name);
  return Object.keys(durable.members)
    .filter((name) => !live.hosts[name] || !isWanted(live.hosts[name].poll))
    .toSorted((a, b) => isPrimary(a) - isPrimary(b));
}

function checkDurability({ durable }: ClusterState): TopicResult {
  const { syncPolicy, members } = durable;
  const count = Object.values(members).filter(({ neverPrimary }) => !neverPrimary).length;
  if (count < 2) return unmet("no-replica", "There is no replica that may take over.", rex("member add NAME --join"));
  if (durable.durability === "async") {
    const detail = "Commits wait for no replica, so a failover can lose the newest ones.";
    return unmet("asynchronous", detail, rex("set durability default"));
  }
  const limit = syncPolicy.onLoss === "degrade" ? ", while there are enough" : "";
  return met(
    `${durable.watch ? "After `adopt` every" : "Every"} commit waits for ${syncPolicy.k} of the replicas${limit}.`,
  );
}

function checkRebuilds(state: ClusterState): TopicResult {
  const others = membersWithout(state, ({ rebuild }) => rebuild?.method === "clone");
  const commands = setupOn(others, "--rebuild clone");
  if (!state.durable.settings.autoRebuild) {
    const detail = "A primary that has crashed stays out until an operator rebuilds it.";
    return unmet("no-auto-rebuild", detail, rex("set auto_rebuild true"), ...commands);
  }
  if (others.length === 0) return met("Members that have failed are rebuilt automatically.");
  return unmet("no-clone", `Rebuilding by clone is not known to be allowed on ${joinWithAnd(others)}.`, ...commands);
}

function checkSessions({ live }: ClusterState): TopicResult {
  const connectors = Object.values(live.hosts).flatMap(({ poll }) =>
    poll.connector ? { host: poll.host, keeps: poll.connector.forecast?.keepsSessions === true } : [],
  );
  if (connectors.length === 0)
    return unmet("no-connector", "No connector reports, so a switch ends all sessions.", rex("router add NAME --join"));
  const others = connectors.filter(({ keeps }) => !keeps).map(({ host }) => host);
  if (others.length === 0) {
    const hasOlder = Object.values(live.hosts).some(({ poll }) =>
      poll.connector?.forecast?.wouldCut.some(({ reason }) => reason === NOT_KEPT),
    );
    const older = " Those that were opened before keep_sessions was turned on must reconnect once: `ls` counts them.";
    return met(`Connectors move their sessions in a switch.${hasOlder ? older : ""}`);
  }
  const detail = `A switch ends the sessions through ${joinWithAnd(others)}.`;
  return unmet("sessions-not-kept", detail, ...setupOn(others, "--keep-sessions"));
}

function checkBackups(state: ClusterState): TopicResult {
  const { verifyBackupEveryMs: everyMs } = state.durable.settings;
  const schedule = everyMs === 0 ? [rex("set verify_backup_every 7d")] : [];
  const others = membersWithout(state, ({ backup }) => backup !== undefined);
  if (others.length > 0) {
    const detail = `No backup tool is named on ${joinWithAnd(others)}. DIRECTORY is storage that all members mount.`;
    return unmet("no-backup-tool", detail, ...schedule, ...setupOn(others, "--backups DIRECTORY"));
  }
  const { ageMs = null, runningOn = null, verification, archive } = backupSummary(state)?.backups ?? {};
  const busy = runningOn ?? verification?.runningOn;
  const proved = verification?.proved;
  if (busy && !proved)
    return unmet(
      "first-backup",
      `${busy} is ${runningOn ? "making" : "restoring"} a backup: wait for it.`,
      ...schedule,
    );
  const [warning] = backupWarnings(state);
  if (warning) {
    const commands = warning.commands.map((args) => rex(args));
    return unmet(warning.code, `${warning.detail} ${warning.remedy}`, ...schedule, ...commands);
  }
  if (ageMs === null) return unmet("backup-old", "There is no good backup yet.", ...schedule, rex("backup"));
  if (!proved)
    return unmet(
      "unproved",
      "No backup has been verified by a restore.",
      ...(everyMs === 0 ? schedule : [rex("backup verify")]),
    );
  if (!archive) {
    const detail =
      'The primary reports no archive, so no point in time is known to be recoverable. Agents read an archive only with `backup_tool = "pgbackrest"`, or on MariaDB and MySQL with `backup_directory` and without `backup_archive = false`. If you check yours otherwise, add `--except backups`.';
    return unmet("no-archive", detail, ...schedule);
  }
  if (!archive.windows.some(({ fromWallMs, toWallMs }) => fromWallMs < toWallMs)) {
    const detail = "No point in time can be recovered yet: wait until a commit after the backup is archived.";
    return unmet("no-window", detail, ...schedule);
  }
  const blind = listBackupViews(state).flatMap(({ member, newestWallMs }) => (newestWallMs === 0 ? member : []));
  if (blind.length > 0) {
    const detail = `No backup is visible on ${joinWithAnd(blind)} yet. If that lasts, the members do not share their storage.`;
    return unmet("backup-missing", detail, ...schedule);
  }
  const detail = `The last backup is ${formatDuration(ageMs)} old. A restore was verified ${formatDuration(proved.ageMs)} ago`;
  return everyMs === 0
    ? unmet("unscheduled", `${detail}, but no further one is scheduled.`, ...schedule)
    : met(`${detail}.`);
}

const ALERT_EVENTS = "webhook-created,failover-completed,problem-raised,problem-resolved";

/**
 * Checks that a webhook reports problems. A heartbeat webhook is only advised and not required, because Prometheus may
 * be watching the coordinator.
 */
function checkAlerts(_: ClusterState, { webhooks }: ProductionContext): TopicResult {
  const result = checkProblemAlerts(webhooks.filter(({ isHeartbeat }) => !isHeartbeat));
  const heartbeat = webhooks.find(({ isHeartbeat }) => isHeartbeat);
  const advice = heartbeat
    ? `The last heartbeat to webhook ${heartbeat.id} was ${heartbeat.isAccepted ? "" : "NOT "}accepted.`
    : "A coordinator that is gone reports nothing: have a dead man's switch watch it, with `webhook create URL --template heartbeat`.";
  return { ...result, detail: `${result.detail} ${advice}` };
}

function checkProblemAlerts(webhooks: ProductionContext["webhooks"]): TopicResult {
  const [first] = webhooks;
  if (!first) {
    const detail = "No webhook reports problems. With the alerts of Prometheus instead, add `--except alerts`.";
    return unmet("no-webhook", detail, rex("webhook create URL"));
  }
  const working = webhooks.find(({ isAccepted }) => isAccepted);
  if (working)
    return met(
      `Webhook ${working.id} reports problems, and its receiver has accepted the last message.${working.mayBeUnseen ? ` ${TEAMS_ADVICE}` : ""}`,
    );
  if (!first.hasMessages) {
    const detail = `Webhook ${first.id} has had no message yet. To get a test message, replace it with one that has webhook-created among its events.`;
    return unmet("untested", detail, rex(`webhook create URL --events ${ALERT_EVENTS}`));
  }
  const detail = `The receiver of webhook ${first.id} has not accepted the last message.`;
  return unmet("undelivered", detail, rex(`webhook deliveries ${first.id}`));
}

function checkStandby(state: ClusterState, { isSelfHosted }: ProductionContext): TopicResult {
  if (!isSelfHosted) return met("Cloudflare moves the coordinator itself.");
  const other = describeStandby(state);
  if (other?.state === "online") return met(`The standby coordinator at ${other.url} has a current copy.`);
  if (other) {
    const start = { host: "STANDBY", line: "systemctl start interrex-coordinator" };
    return unmet("standby-missing", `The standby coordinator at ${other.url} has no current copy.`, start);
  }
  const line = "ssh COORDINATOR rex coordinator backup - | rex coordinator setup --standby - --apply";
  const detail = "While the coordinator is down, nothing fails over. STANDBY is an extra host, or a router host.";
  return unmet("no-standby", detail, { host: "STANDBY", line });
}

function checkCoordinatorBackup(state: ClusterState, { backup }: ProductionContext): TopicResult {
  const command = rex("coordinator backup FILE");
  // Setting up a standby takes a coordinator backup too, but no file of it remains. So only a backup that was taken
  // with the present standby counts.
  const { url = null } = describeStandby(state) ?? {};
  if (!backup || (url !== null && backup.standby !== url)) {
    const since = backup ? " since its standby was set up" : "";
    return unmet("no-backup", `No backup of the coordinator is on record${since}. Keep FILE on another host.`, command);
  }
  const age = `The last backup of the coordinator is ${formatDuration(Math.max(0, state.live.wallMs - backup.wallMs))} old`;
  if (!backup.isOutdated) return met(`${age}.`);
  return unmet("outdated", `${age}, and hosts, settings, tokens or webhooks have changed since.`, command);
}

const CHECKS: Record<ProductionTopic, (state: ClusterState, context: ProductionContext) => TopicResult> = {
  durability: checkDurability,
  rebuilds: checkRebuilds,
  sessions: checkSessions,
  backups: checkBackups,
  alerts: checkAlerts,
  standby: checkStandby,
  "coordinator-backup": checkCoordinatorBackup,
};

/** These topics rest on what the members report. */
const REPORTED_TOPICS: ReadonlySet<ProductionTopic> = new Set(["durability", "rebuilds", "sessions", "backups"]);
/** These lacks are settings of the coordinator, and so are known without any report. */
const STORED_LACKS: ReadonlySet<string | null> = new Set(["no-replica", "asynchronous", "no-auto-rebuild"]);

/** Checks one topic. An old report confirms nothing, and a missing one does not show that something is lacking. */
function checkTopic(topic: ProductionTopic, state: ClusterState, context: ProductionContext): TopicResult {
  const result = CHECKS[topic](state, context);
  const silent = Object.keys(state.durable.members).filter((name) => !isReporting(state, name));
  if (!REPORTED_TOPICS.has(topic) || STORED_LACKS.has(result.lacks) || silent.length === 0) return result;
  if (result.lacks !== null && silent.every((name) => state.live.hosts[name])) return result;
  return unmet(UNKNOWN_LACK, `There is no current report from ${joinWithAnd(silent)}.`);
}

export function evaluateProduction(state: ClusterState, context: ProductionContext): ProductionItem[] {
  return PRODUCTION_TOPICS.map((topic) => Object.assign({ topic }, checkTopic(topic, state, context)));
}
