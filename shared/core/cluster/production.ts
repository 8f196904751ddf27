/**
 * Lists what a dataservice still lacks for production, each item with the commands that fix it. No decision depends on
 * this. Spec: VALIDATE-3
 */
import { NOT_KEPT } from "../../domain/cut-forecast.ts";
import { formatDuration } from "../../domain/durations.ts";
import type { Poll } from "../../domain/messages.ts";
import { listed } from "../../domain/problems/declare.ts";
import {
  PRODUCTION_TOPICS,
  type ProductionItem,
  type ProductionTopic,
  type ShellCommand,
} from "../../domain/production.ts";
import { TEAMS_ADVICE } from "../../domain/teams.ts";
import { standbyOf } from "./identity/standby.ts";
import { backupSummary, backupWarnings } from "./problems/backups.ts";
import type { ClusterState } from "./state.ts";

/** What the coordinator knows outside its state machine. */
export interface Surroundings {
  isSelfHosted: boolean;
  /**
   * The enabled webhooks that get problems or heartbeats. `isAccepted` means that the receiver has accepted the last
   * message.
   */
  webhooks: { id: string; hasMessages: boolean; isAccepted: boolean; isHeartbeat?: boolean; mayBeUnseen?: boolean }[];
  /** The last `coordinator backup`. `standby` is the address that the standby had at that time. */
  backup: { wallMs: number; standby: string | null; isOutdated: boolean } | null;
}

type Verdict = Omit<ProductionItem, "topic">;

const met = (detail: string): Verdict => ({ lacks: null, detail, commands: [] });
const lacking = (lacks: string, detail: string, ...commands: ShellCommand[]): Verdict => ({ lacks, detail, commands });
const rex = (words: string, host: string | null = null): ShellCommand => ({ host, line: `rex ${words}` });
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

function durability({ durable }: ClusterState): Verdict {
  const { syncPolicy, members } = durable;
  if (durable.durability === "sync" && syncPolicy) {
    const limit = syncPolicy.onLoss === "degrade" ? ", while there are enough" : "";
    return met(
      `${durable.watch ? "After `adopt` every" : "Every"} commit waits for ${syncPolicy.k} of the replicas${limit}.`,
    );
  }
  const count = Object.keys(members).length;
  if (count < 2) return lacking("no-replica", "There is no replica.", rex("member add NAME --join"));
  // With a single replica, `block` would turn its loss into an outage.
  const command = rex(`set durability sync 1${count === 2 ? " degrade" : ""}`);
  return lacking("asynchronous", "Commits wait for no replica, so a failover can lose the newest ones.", command);
}

function rebuilds(state: ClusterState): Verdict {
  const others = membersWithout(state, ({ rebuild }) => rebuild?.method === "clone");
  const commands = setupOn(others, "--rebuild clone");
  if (!state.durable.settings.autoRebuild) {
    const detail = "A primary that has crashed stays out until an operator rebuilds it.";
    return lacking("no-auto-rebuild", detail, rex("set auto_rebuild true"), ...commands);
  }
  if (others.length === 0) return met("Members that have failed are rebuilt automatically.");
  return lacking("no-clone", `Rebuilding by clone is not known to be allowed on ${listed(others)}.`, ...commands);
}

function sessions({ live }: ClusterState): Verdict {
  const connectors = Object.values(live.hosts).flatMap(({ poll }) =>
    poll.connector ? { host: poll.host, keeps: poll.connector.forecast?.keepsSessions === true } : [],
  );
  if (connectors.length === 0)
    return lacking(
      "no-connector",
      "No connector reports, so a switch ends all sessions.",
      rex("router add NAME --join"),
    );
  const others = connectors.filter(({ keeps }) => !keeps).map(({ host }) => host);
  if (others.length === 0) {
    const hasOlder = Object.values(live.hosts).some(({ poll }) =>
      poll.connector?.forecast?.wouldCut.some(({ reason }) => reason === NOT_KEPT),
    );
    const older = " Those that were opened before keep_sessions was turned on must reconnect once: `ls` counts them.";
    return met(`Connectors move their sessions in a switch.${hasOlder ? older : ""}`);
  }
  const detail = `A switch ends the sessions through ${listed(others)}.`;
  return lacking("sessions-not-kept", detail, ...setupOn(others, "--keep-sessions"));
}

function backups(state: ClusterState): Verdict {
  const { verifyBackupEveryMs: everyMs } = state.durable.settings;
  const schedule = everyMs === 0 ? [rex("set verify_backup_every 7d")] : [];
  const others = membersWithout(state, ({ backup }) => backup !== undefined);
  if (others.length > 0) {
    const detail = `No backup tool is named on ${listed(others)}. DIRECTORY is storage that all members mount.`;
    return lacking("no-backup-tool", detail, ...schedule, ...setupOn(others, "--backups DIRECTORY"));
  }
  const { ageMs = null, runningOn = null, verification, archive } = backupSummary(state)?.backups ?? {};
  const busy = runningOn ?? verification?.runningOn;
  const proved = verification?.proved;
  if (busy && !proved)
    return lacking(
      "first-backup",
      `${busy} is ${runningOn ? "making" : "restoring"} a backup: wait for it.`,
      ...schedule,
    );
  const [warning] = backupWarnings(state);
  if (warning) {
    const commands = warning.commands.map((words) => rex(words));
    return lacking(warning.code, `${warning.detail} ${warning.remedy}`, ...schedule, ...commands);
  }
  if (ageMs === null) return lacking("backup-old", "There is no good backup yet.", ...schedule, rex("backup"));
  if (!proved)
    return lacking(
      "unproved",
      "No backup has been verified by a restore.",
      ...(everyMs === 0 ? schedule : [rex("backup verify")]),
    );
  if (!archive) {
    const detail =
      'The primary reports no archive, so no point in time is known to be recoverable. Agents read an archive only with `backup_tool = "pgbackrest"`, or on MariaDB and MySQL with `backup_directory` and without `backup_archive = false`. If you check yours otherwise, add `--except backups`.';
    return lacking("no-archive", detail, ...schedule);
  }
  if (!archive.windows.some(({ fromWallMs, toWallMs }) => fromWallMs < toWallMs)) {
    const detail = "No point in time can be recovered yet: wait until a commit after the backup is archived.";
    return lacking("no-window", detail, ...schedule);
  }
  const detail = `The last backup is ${formatDuration(ageMs)} old. A restore was verified ${formatDuration(proved.ageMs)} ago`;
  return everyMs === 0
    ? lacking("unscheduled", `${detail}, but no further one is scheduled.`, ...schedule)
    : met(`${detail}.`);
}

const ALERT_EVENTS = "webhook-created,failover-completed,problem-raised,problem-resolved";

/** A heartbeat is only advised and not required, because Prometheus may be watching the coordinator. */
function alerts(_: ClusterState, { webhooks }: Surroundings): Verdict {
  const verdict = problemAlerts(webhooks.filter(({ isHeartbeat }) => !isHeartbeat));
  const heartbeat = webhooks.find(({ isHeartbeat }) => isHeartbeat);
  const advice = heartbeat
    ? `The last heartbeat to webhook ${heartbeat.id} was ${heartbeat.isAccepted ? "" : "NOT "}accepted.`
    : "A coordinator that is gone reports nothing: have a dead man's switch watch it, with `webhook create URL --template heartbeat`.";
  return { ...verdict, detail: `${verdict.detail} ${advice}` };
}

function problemAlerts(webhooks: Surroundings["webhooks"]): Verdict {
  const [first] = webhooks;
  if (!first) {
    const detail = "No webhook reports problems. With the alerts of Prometheus instead, add `--except alerts`.";
    return lacking("no-webhook", detail, rex("webhook create URL"));
  }
  const working = webhooks.find(({ isAccepted }) => isAccepted);
  if (working)
    return met(
      `Webhook ${working.id} reports problems, and its receiver has accepted the last message.${working.mayBeUnseen ? ` ${TEAMS_ADVICE}` : ""}`,
    );
  if (!first.hasMessages) {
    const detail = `Webhook ${first.id} has had no message yet. To get a test message, replace it with one that has webhook-created among its events.`;
    return lacking("untested", detail, rex(`webhook create URL --events ${ALERT_EVENTS}`));
  }
  const detail = `The receiver of webhook ${first.id} has not accepted the last message.`;
  return lacking("undelivered", detail, rex(`webhook deliveries ${first.id}`));
}

function standby(state: ClusterState, { isSelfHosted }: Surroundings): Verdict {
  if (!isSelfHosted) return met("Cloudflare moves the coordinator itself.");
  const other = standbyOf(state);
  if (other?.state === "online") return met(`The standby coordinator at ${other.url} has a current copy.`);
  if (other) {
    const start = { host: "STANDBY", line: "systemctl start interrex-coordinator" };
    return lacking("standby-missing", `The standby coordinator at ${other.url} has no current copy.`, start);
  }
  const line = "ssh COORDINATOR rex coordinator backup - | rex coordinator setup --standby - --apply";
  const detail = "While the coordinator is down, nothing fails over. STANDBY is an extra host, or a router host.";
  return lacking("no-standby", detail, { host: "STANDBY", line });
}

function coordinatorBackup(state: ClusterState, { backup }: Surroundings): Verdict {
  const command = rex("coordinator backup FILE");
  // The backup from which a standby is set up is not kept, so it does not count.
  const { url = null } = standbyOf(state) ?? {};
  if (!backup || (url !== null && backup.standby !== url)) {
    const since = backup ? " since its standby was set up" : "";
    return lacking(
      "no-backup",
      `No backup of the coordinator is on record${since}. Keep FILE on another host.`,
      command,
    );
  }
  const age = `The last backup of the coordinator is ${formatDuration(Math.max(0, state.live.wallMs - backup.wallMs))} old`;
  if (!backup.isOutdated) return met(`${age}.`);
  return lacking("outdated", `${age}, and hosts, settings, tokens or webhooks have changed since.`, command);
}

const JUDGES: Record<ProductionTopic, (state: ClusterState, around: Surroundings) => Verdict> = {
  durability,
  rebuilds,
  sessions,
  backups,
  alerts,
  standby,
  "coordinator-backup": coordinatorBackup,
};

export function productionOf(state: ClusterState, around: Surroundings): ProductionItem[] {
  return PRODUCTION_TOPICS.map((topic) => Object.assign({ topic }, JUDGES[topic](state, around)));
}
