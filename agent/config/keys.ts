/**
 * The keys of `agent.toml`. Their types, their defaults and docs/reference/agent-toml.md are all derived from these
 * schemas.
 */
import { isIP } from "node:net";
import { parse } from "smol-toml";
import * as z from "zod";
import { ENGINES } from "#shared/domain/engines.ts";
import type { EngineName } from "#shared/domain/position.ts";
import { isUnit, parseBoolean, VALUE_TYPES } from "#shared/domain/values.ts";
import { isProxySetting, PROXY_RULE } from "#shared/net/proxy.ts";
import { CERTIFICATE_NAME_RULE, isCertificateName, MAX_CERTIFICATE_NAMES } from "#shared/protocol/certificates.ts";
import { BACKUP_TOOLS, STREAM_TAG } from "#shared/domain/wire/limits.ts";
import { zName } from "#shared/domain/wire/common.ts";
import { migrate } from "../migrations.ts";

/** A value such as `5s` or `on`, which the manual allows without quotes. A string of several lines is matched to skip it. */
const BARE_VALUE = /"""[^]*?"""|'''[^]*?'''|^([\w. \t]+=[ \t]*)([\d.]+ ?)?([a-z]+)(?=[ \t]*(?:#|\r?$))/gim;

/** Throws a TomlError. */
export function parseToml(text: string): Record<string, unknown> {
  const quoted = text.replaceAll(BARE_VALUE, (line, key: string, number: string = "", word: string = "") => {
    const isWord = word !== "true" && word !== "false" && parseBoolean(word) !== null;
    return (number ? isUnit(word) : isWord) ? `${key}"${number}${word}"` : line;
  });
  return migrate("config", parse(quoted));
}

/** Also accepts a string that spells a value of this type. */
function typed<S extends z.ZodType>(type: "duration" | "count" | "boolean", schema: S) {
  return z.preprocess(
    (value) => (typeof value === "string" ? (VALUE_TYPES[type].parse(value) ?? value) : value),
    schema,
  );
}

function duration(min: number, max: number) {
  const error = `must be ${min} to ${max}: ${VALUE_TYPES.duration.form}`;
  return typed("duration", z.int(error).min(min, error).max(max, error));
}

/** A case-insensitive enum. Where `on` and `off` are choices, any spelling of a boolean stands for them. */
function choice<const T extends string>(...choices: T[]) {
  return z.preprocess((value) => {
    if (typeof value !== "string" && typeof value !== "boolean") return value;
    const truth = parseBoolean(String(value));
    return truth === null ? String(value).toLowerCase() : truth ? "on" : "off";
  }, z.enum(choices));
}

function isHost(host: string): boolean {
  return isIP(host) !== 0 || (/^[\p{L}\d_.-]+$/u.test(host) && !/^\d+(?:\.\d+){3,}$/.test(host));
}

function explainInvalidHost(text: string): string {
  const [, bracketed, host = bracketed, port] = /^(?:\[(.+)\]|([^:]+)):(\d+)$/.exec(text) ?? [];
  return host === undefined
    ? 'must be one IP address or host name, such as "10.0.0.1"'
    : `has a port: write host = "${host}" and port = ${port}`;
}

const zBoolean = typed("boolean", z.boolean("must be true or false"));
const AT_LEAST_ONE = "must be a whole number of at least 1";
const zPort = typed("count", z.int().min(1, "must be a port, 1 to 65535").max(65_535, "must be a port, 1 to 65535"));
/** A listening port. 0 lets the system choose. */
const zListenPort = typed("count", z.int().min(0).max(65_535));
const zText = z.string().min(1, "must not be empty");
const zHost = z
  .string()
  .trim()
  .overwrite((host) => host.replace(/^\[(.*)\]$/, "$1"))
  .refine(isHost, { error: ({ input }) => explainInvalidHost(String(input)) });
const zListenHost = zHost.default("127.0.0.1").describe("the address that it listens on");

export const zServer = z.strictObject({
  engine: choice(...(Object.keys(ENGINES) as EngineName[]))
    .default("postgres")
    .describe("`postgres`, `mariadb` or `mysql`"),

  data_directory: zText.describe("its data"),
  bin_directory: zText.describe("the directory of the server's program: `postgres`, `mariadbd` or `mysqld`"),
  socket_directory: zText.describe("the directory of its Unix socket, through which the agent connects"),
  socket_name: zText
    .regex(/^[^/]*$/, "must be a file's name: server.socket_directory says where it is")
    .optional()
    .describe("MariaDB and MySQL: the name of that socket; by default `mysqld.sock`"),
  host: zHost.default("127.0.0.1").describe("the address at which clients, replicas and the other hosts reach it"),
  port: zPort.describe("its port"),
  user: zText
    .optional()
    .describe(
      "the superuser that the agent logs in as: by default `postgres`, or `root` on MariaDB and MySQL. `peer` authentication will do",
    ),
  database: zText.default("postgres").describe("PostgreSQL: the database that the agent connects to"),
  replication_user: zText.optional().describe("the role that replicas log in as; by default `user`"),
  password_file: zText
    .optional()
    .describe(
      "the passwords of both roles. For PostgreSQL in libpq's format, by default `~/.pgpass` of the server's account. For MariaDB and MySQL an option file with a group for each account",
    ),
  run_as: zText
    .optional()
    .describe("the account that the server runs as; by default the agent's. Required when the agent runs as root"),
  log_file: zText
    .optional()
    .describe(
      "the server's error log, once the agent has started it. By default MariaDB and MySQL write to the journal, PostgreSQL into the state directory",
    ),
  unit: zText.optional().describe("its systemd service, into whose control group the agent moves it"),
  config_file: zText
    .optional()
    .describe(
      "`postgresql.conf`, if it is outside the data directory; by default the one of the last start. For MariaDB and MySQL the server's `--defaults-file`",
    ),
  config_allow: z
    .preprocess((value) => (Array.isArray(value) ? value.join(", ") : value), z.string())
    .optional()
    .describe(
      "the settings that run code or name paths, and methods such as `hba:trust`, that [`rex config`](../operate/configuration.md#what-a-host-refuses) may set here, with commas between",
    ),
  stream_tag: z
    .string()
    .toLowerCase()
    .regex(STREAM_TAG, 'write six hexadecimal digits in quotes, such as "4f07c2"')
    .optional()
    .describe(
      "six hexadecimal digits that tell this host's stream from that of [the host which it has replaced](../operate/replacing-a-host.md#if-the-old-host-comes-back); written by setup",
    ),
  member_slots: choice("on", "off")
    .default("on")
    .describe("PostgreSQL: whether a replication slot for each other member keeps the WAL that it needs"),
  foreign_slots: choice("keep", "drop")
    .default("keep")
    .describe(
      "PostgreSQL: whether to `keep` or `drop` the slots of backup tools and subscribers when this server is no longer the primary",
    ),
  rebuild: choice("refuse", "rewind", "clone")
    .default("refuse")
    .describe(
      "what `recover` and `auto_rebuild` may do if this server cannot follow the primary: `refuse`, `rewind` (PostgreSQL only) or `clone`",
    ),
  clone_command: zText
    .optional()
    .describe(
      "a command of your own that copies another server; by default `pg_basebackup`, or `mariadb-backup` by the primary's agent. Not for MySQL",
    ),
  keep_directory: zText
    .optional()
    .describe(
      "where a rebuild saves the WAL or binary log that it gives up; by default `diverged` in the state directory",
    ),
  keep_rebuilds: typed("count", z.int(AT_LEAST_ONE).min(1, AT_LEAST_ONE))
    .default(2)
    .describe("for how many automatic rebuilds the old data directory and the saved log are kept"),
  backup_tool: choice(...BACKUP_TOOLS)
    .optional()
    .describe(
      "what makes [backups](../operate/backups.md): `pgbackrest`, `mariadb-backup`, `clone` (MySQL) or `command`",
    ),
  backup_stanza: zText.optional().describe("pgBackRest's stanza"),
  backup_config_file: zText.optional().describe("pgBackRest's configuration, if it is not in the usual place"),
  backup_full_every_ms: duration(0, 366 * 86_400_000)
    .optional()
    .describe("pgBackRest makes differential backups until the last full one is this old; by default all are full"),
  backup_directory: zText.optional().describe("where the other tools' backups are stored; all members should share it"),
  backup_bucket: zText
    .optional()
    .describe(
      "MariaDB and MySQL: `s3:BUCKET/PATH` stores them [in S3](../operate/backups.md#back-up-to-s3), and `backup_directory` holds only the one being made",
    ),
  backup_archive: zBoolean
    .optional()
    .describe("MariaDB and MySQL: `false` if the binary log is not to be archived in `backup_directory`"),
  backup_compression: choice("none", "zstd")
    .optional()
    .describe("`zstd` compresses the backups and the archive in `backup_directory`; by default `none`"),
  backup_retention_ms: duration(3_600_000, 3_660 * 86_400_000)
    .optional()
    .describe("how far back a recovery must reach; older files in `backup_directory` are deleted, by default none"),
  backup_command: zText.optional().describe("for `command`: a command of your own that backs this server up"),
  backup_restore_command: zText.optional().describe("for `command`: one that restores the newest backup"),
  backup_on: choice("primary", "replica")
    .optional()
    .describe("`primary` if the tool cannot back up a `replica`; by default so for pgBackRest and on MariaDB"),
  backup_verify_directory: zText
    .optional()
    .describe(
      "where `backup verify` makes its scratch directory; by default beside the data directory, or under AppArmor in `/var/tmp`",
    ),
  backup_timeout_ms: duration(1_000, 14 * 86_400_000)
    .default(86_400_000)
    .describe("how long a backup may take"),
  backup_lock_timeout_ms: duration(1_000, 86_400_000)
    .default(60_000)
    .describe("MariaDB and MySQL: how long statements may wait for a backup's lock before the backup is ended"),
  probe_timeout_ms: duration(50, 60_000).default(500).describe("how long the agent waits for an answer of its server"),
  watch_only: zBoolean
    .optional()
    .describe(
      "the agent only [watches](../install/migrating.md) the server, and cannot act on it. `rex agent setup --take-over` removes the key",
    ),
  kernel_door: choice("auto", "off", "require")
    .default("auto")
    .describe(
      "the lease firewall: `auto` uses it where possible, `off` never, and `require` opens no server without it",
    ),
});

/**
 * The limit for `tls_names`. The other half of the names that a certificate may have is reserved for the host's own
 * names.
 */
const MAX_TLS_NAMES = MAX_CERTIFICATE_NAMES / 2;

function isNameList(text: string): boolean {
  const names = text.match(/[^\s,]+/g) ?? [];
  return names.length <= MAX_TLS_NAMES && names.every((name) => isCertificateName(name));
}

export const zConnector = z
  .strictObject({
    host: zListenHost,
    port: zListenPort.describe("for writers: always leads to the primary"),
    read_only_port: zListenPort.optional().describe("for readers: leads to replicas"),
    read_only_fallback: zBoolean
      .default(false)
      .describe("whether readers go to the primary while no replica serves them; otherwise they wait"),
    read_only_sticky: zBoolean
      .default(false)
      .describe("whether the readers of one client address stay on one replica, as `pg_dump -j` needs"),
    hold_timeout_ms: duration(0, 600_000)
      .default(30_000)
      .describe("how long a client waits for a server before it is refused"),
    drain_timeout_ms: duration(0, 604_800_000)
      .default(3_600_000)
      .describe(
        "how long a connector serves its open sessions after [a new one](../operate/upgrades.md#connectors) has taken its ports",
      ),
    socket_activation: zBoolean
      .default(false)
      .describe("whether `rex agent setup` has systemd keep the ports open, even if the connector crashes"),
    keep_sessions: zBoolean
      .default(false)
      .describe("whether idle sessions move to the new primary in a switch, instead of being terminated"),
    keep_in_failover: zBoolean
      .default(true)
      .describe(
        "for `keep_sessions`: whether idle sessions also [survive a failover](../operate/keeping-sessions.md#in-a-failover) that has lost nothing",
      ),
    password_file: zText
      .optional()
      .describe("for `keep_sessions`: the applications' passwords, in libpq's format, with mode 600"),
    keep_settings: zText
      .regex(/^[\s,]*(?:[\w$]+(?:\.[\w$]+)+(?:[\s,]+|$))*$/, 'must be names with a dot, such as "app.tenant, app.user"')
      .optional()
      .describe("for `keep_sessions`: custom settings whose names are computed when they are set, with commas between"),
    server_tls: choice("disable", "prefer", "require", "verify-ca", "verify-full")
      .default("prefer")
      .describe(
        "how the connector encrypts the way to the server: `disable`, `prefer` (with `keep_sessions`, or a certificate from setup), `require`, `verify-ca` or `verify-full`",
      ),
    server_ca_file: zText.optional().describe("the CA for `verify-ca` and `verify-full`; by default the public ones"),
    client_tls: choice("passthrough", "terminate", "require")
      .default("passthrough")
      .describe(
        "for `keep_sessions`: a client's TLS ends in the server (`passthrough`) or in the connector (`terminate`); `require` also refuses clients without TLS",
      ),
    tls_cert_file: zText
      .optional()
      .describe(
        "for `client_tls`: the connector's certificate and its chain; by default one from the dataservice's CA",
      ),
    tls_key_file: zText.optional().describe("the private key of that certificate"),
    tls_names: zText
      .refine(isNameList, `must be up to ${MAX_TLS_NAMES} names with commas between, each ${CERTIFICATE_NAME_RULE}`)
      .optional()
      .describe(
        "more names and addresses for a certificate from the dataservice's CA, such as a load balancer's, with commas between",
      ),
    carrier_threads: typed("count", z.int().min(0).max(16))
      .default(2)
      .describe(
        "how many threads may carry sessions while there is much traffic, up to 16; with 0 the connector's main thread does",
      ),
    accept_proxy: zBoolean
      .default(false)
      .describe("whether each connection must begin with a PROXY header of version 2, as load balancers send it"),
    send_proxy: z
      .union([zPort, zBoolean], {
        error: "is neither true nor a port: give the port of the servers' hosts that expects the PROXY protocol",
      })
      .default(false)
      .describe(
        "whether the connector sends such a header to the server: `true`, or the port of the servers' hosts that expects it",
      ),
    protocol: choice("postgres", "mysql")
      .optional()
      .describe(
        "what its clients speak: `postgres`, or `mysql` for MariaDB and MySQL. By default that of `engine`, else `postgres`",
      ),
  })
  .refine(({ port, read_only_port }) => port === 0 || port !== read_only_port, {
    path: ["read_only_port"],
    error: "is the port of the writers already: choose another",
  })
  .refine(({ read_only_port, read_only_fallback }) => !read_only_fallback || read_only_port !== undefined, {
    path: ["read_only_fallback"],
    error: "is about the port for readers, and there is none: add read_only_port",
  })
  .refine(({ read_only_port, read_only_sticky }) => !read_only_sticky || read_only_port !== undefined, {
    path: ["read_only_sticky"],
    error: "is about the port for readers, and there is none: add read_only_port",
  })
  .refine(({ socket_activation, host }) => !socket_activation || isIP(host) !== 0, {
    path: ["host"],
    error: "is a name, and socket_activation needs an address: give one such as 127.0.0.1",
  })
  .refine((keys) => !keys.keep_sessions || keys.client_tls !== "passthrough" || keys.password_file !== undefined, {
    path: ["keep_sessions"],
    error:
      'needs the applications\' passwords, to log in at the next server: add password_file, or client_tls = "terminate"',
  })
  .refine(({ keep_sessions, client_tls }) => keep_sessions || client_tls === "passthrough", {
    path: ["client_tls"],
    error: "is about kept sessions: add keep_sessions = true",
  })
  .refine(({ tls_cert_file, client_tls }) => tls_cert_file === undefined || client_tls !== "passthrough", {
    path: ["tls_cert_file"],
    error: 'is not used while TLS ends in the server: add client_tls = "terminate"',
  })
  .refine(({ tls_cert_file, tls_key_file }) => tls_cert_file === undefined || tls_key_file !== undefined, {
    path: ["tls_cert_file"],
    error: "needs its private key: add tls_key_file",
  })
  .refine(({ tls_cert_file, tls_key_file }) => tls_key_file === undefined || tls_cert_file !== undefined, {
    path: ["tls_key_file"],
    error: "needs its certificate: add tls_cert_file",
  })
  .refine(({ tls_names, client_tls }) => tls_names === undefined || client_tls !== "passthrough", {
    path: ["tls_names"],
    error: 'is not used while TLS ends in the server: add client_tls = "terminate"',
  })
  .refine(({ tls_names, tls_cert_file }) => tls_names === undefined || tls_cert_file === undefined, {
    path: ["tls_names"],
    error: "is for a certificate from the dataservice's CA, and tls_cert_file names another: remove one of them",
  });

const zPeer = z.strictObject({
  host: zHost.optional().describe("the address that it listens on; by default that of `[server]`"),
  port: zListenPort
    .default(0)
    .describe("the port, open between the hosts of all agents. 0: any free one. `rex agent setup` writes 7432"),
});

const zMonitoring = z.strictObject({
  host: zListenHost,
  port: zListenPort.describe("the port, open to them alone"),
  tags: z
    .string()
    .regex(/^[^\s=,]+=[^\s,]+(?:, *[^\s=,]+=[^\s,]+)*$/, {
      error: 'must be names with values, such as "zone=a,disk=ssd"',
    })
    .optional()
    .describe("what `/replica?tag_NAME=VALUE` asks for, such as `zone=a,disk=ssd`"),
});

const zHooks = z.strictObject({
  on_role_change: zText.describe("the path of a program that runs when the server becomes primary, replica or neither"),
  timeout_ms: duration(100, 3_600_000)
    .default(30_000)
    .describe("how long it may run before its process group is killed"),
});

const zTypedName = z.string().trim().toLowerCase().pipe(zName);

export const zConfig = z.strictObject({
  dataservice: zTypedName.describe("the dataservice that this host belongs to"),
  host: zTypedName.describe("this host's name in it"),
  coordinator: z
    .url({ protocol: /^https?$/, error: "must be an http or https address" })
    .describe("the coordinator's address, https or http. It may have a path"),
  ca_file: zText.optional().describe("the certificate of the coordinator's CA as PEM, if that is no public one"),
  proxy: zText
    .refine(isProxySetting, `must be ${PROXY_RULE}`)
    .optional()
    .describe(
      "an egress proxy on the way to the coordinator, or `none`. By default `HTTPS_PROXY` and `NO_PROXY` decide",
    ),
  token: zText.optional().describe("this host's token. Then `agent.toml` must have mode 600"),
  token_file: zText.optional().describe("a file with the token, mode 600. Give this or `token`"),
  state_directory: zText.describe(
    "where the agent keeps its state. Never copy it to another host, and leave it out of backups",
  ),
  fence_ms: duration(100, 60_000)
    .default(1_500)
    .describe("how long this agent may take to stop its server from writing"),
  poll_timeout_ms: duration(50, 10_000)
    .default(500)
    .describe("how long it waits for the coordinator's answer. A new connection has twice as long"),
  log_level: choice("debug", "info", "warn", "error").default("info").describe("`debug`, `info`, `warn` or `error`"),
  log_format: choice("json", "text")
    .default("json")
    .describe(
      "`json`: one object a line. `text`: one sentence a line, with its priority where systemd's journal reads it",
    ),
  server: zServer.optional().describe("The database server of this host. Left out on a router."),
  connector: zConnector.optional().describe("The ports through which applications reach the primary and the replicas."),
  peer: zPeer.optional().describe("Where the other agents reach this one."),
  monitoring: zMonitoring
    .optional()
    .describe("Where the agent answers load balancers and Prometheus. Without this table it does not."),
  hooks: zHooks
    .optional()
    .describe("A [program of your own](../operate/webhooks.md#hooks) that is told the role of the server."),
});

export const TABLES: Record<string, z.ZodObject | undefined> = {
  server: zServer,
  connector: zConnector,
  peer: zPeer,
  monitoring: zMonitoring,
  hooks: zHooks,
};
