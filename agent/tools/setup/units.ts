/**
 * The texts of the service units. See docs/internals/decisions.md#the-servers-own-unit-asks-the-agent.
 *
 * The agent's unit has no `RuntimeDirectory=` for the server's sockets, because systemd would delete it when the agent
 * stops. The agent creates a missing socket directory itself.
 */
import { type Host, agentFile, proxyFile } from "./host.ts";
import { AGENT_UNIT } from "../../member/service/control-groups.ts";
import { quoted, text } from "./unit-syntax.ts";
import type { Software } from "./server.ts";
import { formatMountUnits } from "../../os/mount-units.ts";

export { AGENT_UNIT };

export const SOCKET_UNIT = "interrex-agent.socket";
/** Stops the server cleanly when its host shuts down. */
export const SHUTDOWN_UNIT = "interrex-shutdown.service";
/** Hands the server's start over to the agent when the dataservice is bootstrapped. */
export const TAKEOVER_PATH = "interrex-takeover.path";
export const TAKEOVER_UNIT = "interrex-takeover.service";
export const BACKUP_UNIT = "interrex-backup.service";

const HEADER = [
  "# Written by `rex agent setup`, taken away by `rex agent remove`.",
  "# Changes of your own: `systemctl edit UNIT`; they stay when this file is written again.",
];

/**
 * Capabilities that neither the agent nor its children may have. All other capabilities stay, because an archive
 * command may need them.
 */
const NEVER_NEEDED = "CAP_SYS_MODULE CAP_SYS_RAWIO CAP_SYS_BOOT CAP_SYS_TIME CAP_MAC_ADMIN CAP_MAC_OVERRIDE";

export interface UnitFacts {
  dataservice: string;
  host: string;
  stateDirectory: string;
  /** Null on a host without a server. */
  dataDirectory: string | null;
  /** The lines with which a router's agent runs without root. */
  confinement?: string[] | null;
  watchesOnly?: boolean;
}

export function agentUnit(host: Host, facts: UnitFacts, hasSocket = false): string {
  const { dataservice, host: name } = facts;
  return text([
    ...HEADER,
    "[Unit]",
    `Description=Interrex agent of ${name} in ${dataservice}`,
    "Wants=network-online.target",
    "After=network-online.target",
    ...(hasSocket ? [`Wants=${SOCKET_UNIT}`, `After=${SOCKET_UNIT}`] : []),
    // The unit of a watch-only agent does not require the data directory's file system. Otherwise systemd would mount
    // it, which is the job of the server's current manager.
    formatRequiredMounts(facts.watchesOnly === true ? { ...facts, dataDirectory: null } : facts),
    "# Restarted without a limit: without the agent the server stops when the lease ends.",
    "StartLimitIntervalSec=0",
    "",
    "[Service]",
    `ExecStart=${[host.node, host.rex, "agent", "--config", agentFile(host)].map(quoted).join(" ")}`,
    `EnvironmentFile=-${proxyFile(host)}`,
    "SyslogIdentifier=interrex-agent",
    "Restart=always",
    "# Well within a lease.",
    "RestartSec=500ms",
    "# From its first moment: on a busy host it would take seconds to start, and its lease may be running out.",
    "Nice=-10",
    facts.confinement
      ? "# The connector continues while the agent restarts."
      : "# The server and its guardian begin in this control group, and continue when the agent ends.",
    "KillMode=process",
    "OOMPolicy=continue",
    ...(facts.watchesOnly === true
      ? [
          "# It only watches: the server's files are read-only for it.",
          "ProtectSystem=strict",
          `ReadWritePaths=/tmp ${quoted(facts.stateDirectory)}`,
        ]
      : [
          "# The kernel ends the agent late when memory runs out. Processes that it starts get their own score.",
          "OOMScoreAdjust=-900",
        ]),
    "TimeoutStopSec=10s",
    "# The server's connections and the connector's.",
    "LimitNOFILE=524288",
    "TasksMax=infinity",
    ...(facts.confinement ?? ["UMask=0077", `CapabilityBoundingSet=~${NEVER_NEEDED}`]),
    "",
    "[Install]",
    "WantedBy=multi-user.target",
  ]);
}

export function socketUnit(addresses: string[]): string {
  return text([
    ...HEADER,
    "[Unit]",
    "Description=Ports of the Interrex connector",
    "# An agent that was stopped stays so, and its clients try another host.",
    "StopWhenUnneeded=yes",
    "",
    "[Socket]",
    ...addresses.map((address) => `ListenStream=${address}`),
    "FreeBind=yes",
  ]);
}

export function backupTimer(): string {
  return text([
    ...HEADER,
    "[Unit]",
    "Description=Daily backup of the Interrex dataservice",
    "",
    "[Timer]",
    "# The same moment on every member: the coordinator makes one backup of their requests.",
    "OnCalendar=*-*-* 02:00:00 UTC",
    "AccuracySec=1s",
    "",
    "[Install]",
    "WantedBy=timers.target",
  ]);
}

export function backupUnit(dueFile: string): string {
  return text([
    ...HEADER,
    "[Unit]",
    "Description=Asks the Interrex coordinator for a backup",
    "",
    "[Service]",
    "Type=oneshot",
    "# The agent passes the request on. `rex backups` shows what came of it.",
    `ExecStart=/bin/touch ${quoted(dueFile)}`,
  ]);
}

/**
 * The data directory's mounts are only wanted, because the host's connector must run without them. `WantsMountsFor`
 * would do that, but only since systemd 256.
 */
function formatRequiredMounts({ stateDirectory, dataDirectory }: UnitFacts): string {
  const units = formatMountUnits(dataDirectory ?? "");
  const required = `RequiresMountsFor="${stateDirectory.replaceAll("%", "%%")}"`;
  return units === "" ? required : `${required}\nWants=${units}\nAfter=${units}`;
}

/**
 * Builds the unit that stops the server when the host shuts down. systemd stops it before the agent's unit. It works
 * even if the server has no unit of its own, or if that unit has failed.
 */
export function shutdownUnit(host: Host, facts: UnitFacts): string {
  return text([
    ...HEADER,
    "[Unit]",
    "Description=Hands the primary over, and stops the database server, when this host shuts down",
    `After=${AGENT_UNIT} network-online.target`,
    formatRequiredMounts(facts),
    "# Only the host's own end stops the server.",
    "RefuseManualStop=yes",
    "",
    "[Service]",
    "Type=oneshot",
    "RemainAfterExit=yes",
    "ExecStart=/bin/true",
    `ExecStop=${serviceLine(host, "stop")}`,
    "SyslogIdentifier=interrex-shutdown",
    "TimeoutStopSec=1h",
    "",
    "[Install]",
    "WantedBy=multi-user.target",
  ]);
}

/**
 * Matches the scripts that Red Hat's units run after starting or stopping MariaDB and MySQL. The drop-in disables them,
 * because they assume that the unit itself has started the server. One waits a minute for the exit of a server that the
 * agent has left running, and then fails the unit. Debian's script after a start is not disabled, because it upgrades
 * the system tables.
 */
const RED_HAT_SCRIPTS = /^(Exec(?:Start|Stop)Post=)[-+!]*\/usr\/libexec\/(?:mysql|mariadb)-/gm;

/**
 * Builds the drop-in that makes the server's own unit ask the agent instead of starting the server itself. `unit` is
 * that unit's text.
 */
export function serverDropIn(
  host: Host,
  { title, canReload }: Pick<Software, "title" | "canReload">,
  unit = "",
): string {
  const note = canReload ? "; pg_lsclusters says recovery on the primary too" : "";
  const verbs = [["Start", "start"], ["Stop", "stop"], ...(canReload ? [["Reload", "reload"]] : [])];
  return text([
    ...HEADER,
    "[Unit]",
    `Description=${title}, controlled by Interrex${note}`,
    `Wants=${AGENT_UNIT}`,
    `After=${AGENT_UNIT}`,
    "",
    "[Service]",
    "Type=oneshot",
    "RemainAfterExit=yes",
    "Restart=no",
    "RestartForceExitStatus=",
    "PIDFile=",
    "# The socket of a server that the agent has started may be there.",
    "RuntimeDirectoryPreserve=yes",
    "ExecStartPre=",
    ...new Set([...unit.matchAll(RED_HAT_SCRIPTS)].map(([, key = ""]) => key)),
    ...verbs.flatMap(([key, verb = ""]) => [`Exec${key}=`, `Exec${key}=+${serviceLine(host, verb)}`]),
    "# The start lasts while the server's crash recovery makes progress.",
    "TimeoutStartSec=infinity",
    "TimeoutStopSec=1h",
    "# The agent moves the server here, and deals with its end. One that this unit has started must not fail the unit.",
    "Delegate=yes",
    "KillMode=process",
    "OOMPolicy=continue",
    "SuccessExitStatus=1 2 SIGKILL SIGABRT SIGSEGV SIGBUS SIGQUIT",
  ]);
}

/**
 * Builds the drop-in with which Debian's `postgresql.service` also starts `unit`. `postgresql.service` stands for all
 * clusters, but by itself starts only those whose `start.conf` says `auto`.
 */
export function wantingDropIn(unit: string): string {
  return text([...HEADER, "[Unit]", `Wants=${unit}`]);
}

function serviceLine(host: Host, verb: string): string {
  return [host.node, host.rex, "agent", "service", verb].map(quoted).join(" ");
}

export function takeoverPath({ stateDirectory }: UnitFacts): string {
  return text([
    ...HEADER,
    "[Unit]",
    "Description=Waits until the dataservice of this host's agent is founded",
    "",
    "[Path]",
    `PathChanged=${stateDirectory.replaceAll("%", "%%")}/state.json`,
    `Unit=${TAKEOVER_UNIT}`,
    "",
    "[Install]",
    "WantedBy=multi-user.target",
  ]);
}

export function takeoverUnit(host: Host): string {
  return text([
    ...HEADER,
    "[Unit]",
    "Description=Leaves the start of the database server to the agent, once the dataservice is founded",
    "",
    "[Service]",
    "Type=oneshot",
    `ExecStart=${[host.node, host.rex, "agent", "setup", "--apply"].map(quoted).join(" ")}`,
  ]);
}
