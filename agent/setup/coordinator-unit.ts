/** The service unit of a self-hosted coordinator. */
import type { Host } from "./host.ts";
import { quoted, text } from "./unit-syntax.ts";

export const COORDINATOR_UNIT = "interrex-coordinator.service";
export const COORDINATOR_STATE = "/var/lib/interrex-coordinator";

const FIRST_OPEN_PORT = 1_024;

/** systemd creates an account for it, and a directory that belongs to that account. */
export function coordinatorUnit(host: Host, { port, host: address }: { port: number; host: string }): string {
  const words = ["coordinator", "--data", COORDINATOR_STATE, "--port", String(port), "--host", address];
  // Only with this may an account other than root listen there.
  const rights = port < FIRST_OPEN_PORT ? "CAP_NET_BIND_SERVICE" : "";
  return text([
    "# Written by `rex coordinator setup`.",
    "# Changes of your own: `systemctl edit UNIT`; they stay when this file is written again.",
    "[Unit]",
    "Description=Interrex coordinator",
    "Wants=network-online.target",
    "After=network-online.target",
    "StartLimitIntervalSec=0",
    "",
    "[Service]",
    `ExecStart=${[host.node, host.rex, ...words].map(quoted).join(" ")}`,
    "Restart=always",
    "RestartSec=500ms",
    "DynamicUser=yes",
    "StateDirectory=interrex-coordinator",
    "StateDirectoryMode=0700",
    "LimitNOFILE=65536",
    "ProtectHome=read-only",
    "PrivateDevices=yes",
    "ProtectKernelTunables=yes",
    "ProtectControlGroups=yes",
    `CapabilityBoundingSet=${rights}`,
    `AmbientCapabilities=${rights}`,
    "",
    "[Install]",
    "WantedBy=multi-user.target",
  ]);
}
