/** The texts of the service units. docs/internals/decisions/0033 gives the reasons. */
import type { Host } from "./host.ts";
import { agentFile } from "./host.ts";
import { quoted, text } from "./unit-syntax.ts";

export const AGENT_UNIT = "interrex-agent.service";
/** Stops the server in good order when its host shuts down. */
export const SHUTDOWN_UNIT = "interrex-shutdown.service";
/** Passes the server's start to the agent when the dataservice is founded. */
export const TAKEOVER_PATH = "interrex-takeover.path";
export const TAKEOVER_UNIT = "interrex-takeover.service";

const HEAD = [
  "# Written by `rex agent setup`, taken away by `rex agent remove`.",
  "# Changes of your own: `systemctl edit UNIT`; they stay when this file is written again.",
];

/** Capabilities that neither the agent nor its children may have. An archive command may need the others. */
const NEVER_NEEDED = "CAP_SYS_MODULE CAP_SYS_RAWIO CAP_SYS_BOOT CAP_SYS_TIME CAP_MAC_ADMIN CAP_MAC_OVERRIDE";

export interface UnitFacts {
  dataservice: string;
  host: string;
  stateDirectory: string;
  server: {
    /** Where the number of its main process stands. */
    pidFiles: string[];
    /** Ends it in good order. */
    stopSignal: "INT" | "TERM";
    account: string;
    /** The unit that starts the server until the agent does; null without one. */
    unit: string | null;
  } | null;
}

export function agentUnit(host: Host, { dataservice, host: name, server }: UnitFacts): string {
  const after = ["network-online.target", ...(server?.unit ? [server.unit] : [])].join(" ");
  return text([
    ...HEAD,
    "[Unit]",
    `Description=Interrex agent of ${name} in ${dataservice}`,
    "Wants=network-online.target",
    `After=${after}`,
    "# Restarted without a limit: without the agent the server stops when the lease ends.",
    "StartLimitIntervalSec=0",
    "",
    "[Service]",
    `ExecStart=${[host.node, host.rex, "agent", "--config", agentFile(host)].map(quoted).join(" ")}`,
    "Restart=always",
    "# Well within a lease.",
    "RestartSec=500ms",
    "# From its first moment: on a busy host it would take seconds to start, and its lease may be running out.",
    "Nice=-10",
    "# The server and its guardian live in this control group too, and go on when the agent ends.",
    "KillMode=process",
    "OOMPolicy=continue",
    "# The kernel ends the agent late when memory runs out. Processes that it starts get their own score.",
    "OOMScoreAdjust=-900",
    "TimeoutStopSec=10s",
    "# The server's connections and the connector's.",
    "LimitNOFILE=524288",
    "TasksMax=infinity",
    "UMask=0077",
    `CapabilityBoundingSet=~${NEVER_NEEDED}`,
    "",
    "[Install]",
    "WantedBy=multi-user.target",
  ]);
}

/** This unit stops before the agent's, so that the agent can still report that the server has ended in good order. */
export function shutdownUnit({ pidFiles, stopSignal, account, unit }: NonNullable<UnitFacts["server"]>): string {
  return text([
    ...HEAD,
    "[Unit]",
    "Description=Stops the database server in good order when this host shuts down",
    `After=${[AGENT_UNIT, "network-online.target", ...(unit ? [unit] : [])].join(" ")}`,
    "# Only the host's own end stops the server.",
    "RefuseManualStop=yes",
    "",
    "[Service]",
    "Type=oneshot",
    "RemainAfterExit=yes",
    `User=${account}`,
    "ExecStart=/bin/true",
    `ExecStop=/bin/sh -c '${stopScript(pidFiles, stopSignal)}'`,
    "TimeoutStopSec=1h",
    "",
    "[Install]",
    "WantedBy=multi-user.target",
  ]);
}

/**
 * Waits for this one process only, because the agent may have started the server again, read-only. After that the agent
 * has a second to report the end.
 */
function stopScript(pidFiles: string[], stopSignal: string): string {
  const files = pidFiles.map((file) => `"${file.replaceAll("%", "%%")}"`).join(" ");
  return [
    `for file in ${files}; do read -r pid < "$$file" && kill -${stopSignal} "$$pid" || continue`,
    `while kill -0 "$$pid" 2>/dev/null; do sleep 0.1; done`,
    "done",
    "sleep 1",
  ].join("; ");
}

export function takeoverPath({ stateDirectory }: UnitFacts): string {
  return text([
    ...HEAD,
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
    ...HEAD,
    "[Unit]",
    "Description=Leaves the start of the database server to the agent, once the dataservice is founded",
    "",
    "[Service]",
    "Type=oneshot",
    `ExecStart=${[host.node, host.rex, "agent", "setup", "--apply"].map(quoted).join(" ")}`,
  ]);
}
