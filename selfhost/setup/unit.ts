/** The systemd units of a self-hosted coordinator. */
import { dirname } from "node:path";
import type { CertificateFiles, TlsOptions } from "#shared/net/server-tls.ts";
import type { Host } from "../../agent/tools/setup/host.ts";
import { quoted, text } from "../../agent/tools/setup/unit-syntax.ts";
import { SANDBOX } from "../../agent/tools/setup/sandbox.ts";

export const COORDINATOR_UNIT = "interrex-coordinator.service";
/** This unit and the next reload the coordinator when the operator's certificate changes. */
export const RENEWAL_PATH = "interrex-coordinator-certificate.path";
export const RENEWAL_UNIT = "interrex-coordinator-certificate.service";
export const COORDINATOR_STATE = "/var/lib/interrex-coordinator";

/** The options with which the service runs the coordinator. */
export interface ServiceOptions {
  port: number;
  host: string;
  tls?: TlsOptions | undefined;
  /** The operator has chosen plain http. */
  isPlain?: true | undefined;
  logFormat?: string | undefined;
  site?: string | undefined;
}

const HEADER = [
  "# Written by `rex coordinator setup`.",
  "# Changes of your own: `systemctl edit UNIT`; they stay when this file is written again.",
];
const FIRST_UNPRIVILEGED_PORT = 1_024;
/**
 * The unit's account cannot read the operator's files, and a reload does not refresh `LoadCredential=`. So root copies
 * the files to these paths.
 */
const COPIES: CertificateFiles = {
  cert: "/run/interrex-coordinator/cert.pem",
  key: "/run/interrex-coordinator/key.pem",
};
/** The prefix of the comment in the unit from which a later setup reads the earlier options. */
const OPTIONS_PREFIX = "# Setup's options: ";

/** Returns the arguments with which the service runs `rex`. */
export function buildCoordinatorArgs(
  { port, host, tls, isPlain, logFormat, site }: ServiceOptions,
  files = tls?.files,
): string[] {
  return [
    ["coordinator", "--data", COORDINATOR_STATE],
    tls ? ["--tls"] : isPlain ? ["--plain-http"] : [],
    files ? ["--tls-cert", files.cert, "--tls-key", files.key] : [],
    tls && !files && tls.names.length > 0 ? ["--tls-name", tls.names.join(",")] : [],
    tls?.servesHttp ? ["--http", "on"] : [],
    logFormat === undefined ? [] : ["--log-format", logFormat],
    site === undefined ? [] : ["--site", site],
    ["--port", String(port), "--host", host],
  ].flat();
}

/** With `DynamicUser=` and `StateDirectory=`, systemd creates the coordinator's account and its directory. */
export function coordinatorUnit(host: Host, served: ServiceOptions): string {
  const { port, tls, isPlain, logFormat, site } = served;
  // An account other than root needs this capability to listen on a privileged port.
  const capabilities = port < FIRST_UNPRIVILEGED_PORT ? "CAP_NET_BIND_SERVICE" : "";
  const args = buildCoordinatorArgs(served, tls?.files && COPIES);
  return text([
    ...HEADER,
    ...(tls || isPlain || logFormat || site
      ? [OPTIONS_PREFIX + JSON.stringify({ tls, isPlain, logFormat, site })]
      : []),
    "[Unit]",
    "Description=Interrex coordinator",
    `Wants=network-online.target${tls?.files ? ` ${RENEWAL_PATH}` : ""}`,
    "After=network-online.target",
    "StartLimitIntervalSec=0",
    "",
    "[Service]",
    `ExecStart=${[host.node, host.rex, ...args].map(quoted).join(" ")}`,
    ...(tls?.files ? copyCertificateLines(tls.files) : []),
    ...(tls ? ["ExecReload=/bin/sh -c 'kill -HUP $$MAINPID'"] : []),
    "SyslogIdentifier=interrex-coordinator",
    "Restart=always",
    "RestartSec=500ms",
    "DynamicUser=yes",
    "StateDirectory=interrex-coordinator",
    "StateDirectoryMode=0700",
    "LimitNOFILE=65536",
    ...SANDBOX,
    `CapabilityBoundingSet=${capabilities}`,
    `AmbientCapabilities=${capabilities}`,
    "",
    "[Install]",
    "WantedBy=multi-user.target",
  ]);
}

function copyCertificateLines(files: CertificateFiles): string[] {
  const copies = (["cert", "key"] as const).map(
    (kind) => `+/usr/bin/install -T -m 0444 ${quoted(files[kind])} ${COPIES[kind]}`,
  );
  return [
    "RuntimeDirectory=interrex-coordinator",
    "RuntimeDirectoryMode=0700",
    ...copies.map((line) => `ExecStartPre=${line}`),
    ...copies.map((line) => `ExecReload=${line}`),
  ];
}

/** Reads the coordinator's options back from a unit that setup has written. Returns null for any other text. */
export function parseCoordinatorUnit(unit: string): ServiceOptions | null {
  const [, port, host] = /^ExecStart=.* --port (\d+) --host (\S+)$/m.exec(unit) ?? [];
  if (port === undefined || host === undefined) return null;
  const optionsLine = unit.split("\n").find((line) => line.startsWith(OPTIONS_PREFIX));
  return {
    port: Number(port),
    host,
    ...(optionsLine !== undefined && (JSON.parse(optionsLine.slice(OPTIONS_PREFIX.length)) as Partial<ServiceOptions>)),
  };
}

/** The directories are watched too, because a renewal often replaces a symbolic link. */
export function renewalPath({ cert, key }: CertificateFiles): string {
  const watched = new Set([cert, key, dirname(cert), dirname(key)]);
  return text([
    ...HEADER,
    "[Unit]",
    "Description=Watches the certificate of the Interrex coordinator",
    "",
    "[Path]",
    ...[...watched].map((path) => `PathChanged=${path.replaceAll("%", "%%")}`),
  ]);
}

export function renewalUnit(): string {
  return text([
    ...HEADER,
    "[Unit]",
    "Description=Has the Interrex coordinator load its certificate again",
    "StartLimitIntervalSec=0",
    "",
    "[Service]",
    "Type=oneshot",
    "# Certificate and key are written one after the other.",
    "ExecStart=/bin/sleep 2",
    `ExecStart=/bin/systemctl try-reload-or-restart ${COORDINATOR_UNIT}`,
  ]);
}
