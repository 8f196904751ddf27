/** Parses `rex agent setup` and `rex agent remove`. */
import { isIP } from "node:net";
import { resolve } from "node:path";
import { CERTIFICATE_NAME_RULE, isCertificateName } from "#shared/protocol/certificates.ts";
import { failure, usageFailure } from "../failure.ts";
import type { CommandCall, OptionSpec } from "./command.ts";
import { optionText, parseValue, parseName } from "./operands.ts";

export const SETUP_DETAILS = [
  "",
  "setup   finds this host's database server and shows what its agent needs; with --apply it does that: configuration,",
  "        service units, and the server's start left to the agent. Sessions continue. You can run it again at any time.",
  "remove  shows how setup is undone, and undoes it with --apply: the server continues, and its package controls it again.",
  "status  shows what this host's agent knows, and what to type. It needs no coordinator.",
  "continue lets the primary write while the coordinator and a member are both gone: `help agent continue`.",
  "inspect opens a data directory that a rebuild of MariaDB or MySQL has kept, read-only, in the database's own client.",
  "rehearse-upgrade runs pg_upgrade on a copy of the schema, to a VERSION such as 18 or the directory of its programs.",
  "        The server continues. It names what would fail, and the logical slots that would vanish.",
  "service is what the server's own unit runs for `systemctl start`, `stop` and `reload`: use those commands.",
  "container is the entry point of a member's or router's image. It takes setup's options, and after -- the server's.",
  "",
  "The first setup on a host needs --join, which reads this host's line of `rex create --join`. It also arranges the",
  "replication login, rebuilds and the lease firewall, and replaces an unused server by a clone of the primary,",
  "with the primary's configuration. If you manage these files yourself, give --own-settings all.",
  "With --dataservice, --host, --coordinator and --token-file instead, all that is left to you. Later setups need none of them.",
  "",
  "With the line of a dataservice that is only watched (`rex create --watch`), --join changes nothing in the server, and accepts",
  "its present manager. When that is paused or stopped, --take-over on each member makes it ready for `rex adopt`.",
  "",
  "--keep-sessions without a file is the usual way to keep sessions: TLS then ends in the connector, with a certificate",
  "from the dataservice's CA. Clients that verify it need what `rex router ca` prints.",
];

export const SETUP_OPTIONS: OptionSpec[] = [
  { flags: "--join [file]", summary: "setup: this host's line of `rex create --join`; by default from standard input" },
  { flags: "--watch-user <name>", summary: "setup: the account with which an agent that only watches logs in" },
  { flags: "--take-over", summary: "setup: end the watching and a paused Patroni, and get ready for `rex adopt`" },
  { flags: "--dataservice <name>", summary: "setup: the dataservice that this host belongs to" },
  { flags: "--host <name>", summary: "setup: this host's name in it" },
  { flags: "--coordinator <url>", summary: "setup: the coordinator's address" },
  { flags: "--token-file <file>", summary: "setup: this host's token, as `rex create` printed it" },
  { flags: "--ca-file <file>", summary: "setup: the certificate of the private CA that has signed the coordinator's" },
  { flags: "--replication-user <name>", summary: "setup: replicas log in with this account of yours" },
  {
    flags: "--allow <networks>",
    summary:
      "setup: networks from which the replication login is accepted, besides the members; or `members`, `samenet` or `all`",
  },
  {
    flags: "--own-settings <names>",
    summary: "setup: settings that a clone does not take from the primary, comma-separated; or `all`",
  },
  { flags: "--firewall", summary: "setup: leave the server's Unix socket to administrators, for the lease firewall" },
  { flags: "--reset-account", summary: "setup: undo a password or REQUIRE that the account interrex was given" },
  { flags: "--cluster <name>", summary: "setup: which server, where there are several: 15/main" },
  { flags: "--data-directory <dir>", summary: "setup: which server, by its data directory" },
  { flags: "--address <address>", summary: "setup: the address that other hosts connect to; also to change it" },
  { flags: "--rebuild <word>", summary: "setup: what `recover` may do to a diverged server: clone, rewind or refuse" },
  { flags: "--backups <place>", summary: "setup: daily backups and the archive, in s3://BUCKET or a shared directory" },
  { flags: "--connector-port <port>", summary: "setup: where applications of this host find the primary" },
  { flags: "--read-only-port <port>", summary: "setup: where applications find replicas" },
  {
    flags: "--keep-sessions [file]",
    summary: "setup: move idle sessions in a switch, and end TLS in the connector; or with the passwords in this file",
  },
  { flags: "--client-tls <word>", summary: "setup: terminate or require (TLS ends in the connector), or passthrough" },
  {
    flags: "--tls-cert <file>",
    summary: "setup: your certificate for the connector, as PEM; `none` returns to the dataservice's CA",
  },
  { flags: "--tls-key <file>", summary: "setup: its private key" },
  {
    flags: "--tls-name <names>",
    summary: "setup: more names for a certificate of that CA, comma-separated; or `none`",
  },
  { flags: "--engine <word>", summary: "setup: postgres, mariadb or mysql, if it cannot be detected" },
  { flags: "--monitoring-port <port>", summary: "setup: where load balancers and Prometheus ask this host" },
  { flags: "--peer-port <port>", summary: "setup: where the other agents reach this one (default 7432)" },
  { flags: "--without-server", summary: "setup: only the connector, though a database server is there" },
  { flags: "--purge", summary: "remove: also delete the agent's state, its passwords and the database interrex" },
  { flags: "--force", summary: "remove: purge although the coordinator cannot be asked" },
  { flags: "--apply", summary: "setup, remove: do what was shown" },
];

export type SetupAction = "setup" | "remove";

const USAGE = {
  inspect: "agent inspect DIRECTORY [--config FILE]",
  "rehearse-upgrade": "agent rehearse-upgrade {VERSION | BIN_DIRECTORY} [--cluster NAME | --data-directory DIR]",
  setup:
    "agent setup --join [--apply], or --dataservice NAME --host NAME --coordinator URL --token-file FILE [--apply]; `rex help agent` has more",
  remove: "agent remove [--purge [--force]] [--apply]",
};

/** Returns `setup` or `remove`, or null for any other subcommand. */
export function parseSetupAction({ operands: [subcommand, ...extra] }: CommandCall): SetupAction | null {
  if (subcommand !== "setup" && subcommand !== "remove") return null;
  if (extra.length > 0)
    throw usageFailure(`'${extra[0]}' is not understood after 'agent ${subcommand}'`, USAGE[subcommand]);
  return subcommand;
}

/** Parses the options of `setup`, and validates each one separately. */
export function parseSetup(call: CommandCall): Record<string, string | number | boolean | string[]> {
  rejectUnknownOptions(
    call,
    "setup",
    listActionOptions("setup").map(({ flags }) => toOptionName(flags)),
  );
  const parsed: ReturnType<typeof parseSetup> = {};
  for (const name of [
    "coordinator",
    "tokenFile",
    "cluster",
    "dataDirectory",
    "address",
    "replicationUser",
    "watchUser",
  ]) {
    const text = optionText(call, name);
    if (text !== undefined) parsed[name] = text;
  }
  for (const name of ["dataservice", "host"]) {
    const text = optionText(call, name);
    if (text !== undefined) parsed[name] = parseName(text, `--${name}`);
  }
  const rebuild = optionText(call, "rebuild");
  if (rebuild !== undefined && !["clone", "rewind", "refuse"].includes(rebuild))
    throw failure("usage", `--rebuild is '${rebuild}'`, "give clone, rewind or refuse");
  if (rebuild !== undefined) parsed["rebuild"] = rebuild;
  const engine = optionText(call, "engine");
  if (engine !== undefined && !["postgres", "mariadb", "mysql"].includes(engine))
    throw failure("usage", `--engine is '${engine}'`, "give postgres, mariadb or mysql");
  if (engine !== undefined) parsed["engine"] = engine;
  for (const [name, flag] of [
    ["connectorPort", "--connector-port"],
    ["readOnlyPort", "--read-only-port"],
    ["monitoringPort", "--monitoring-port"],
    ["peerPort", "--peer-port"],
  ] as const) {
    const text = optionText(call, name);
    if (text !== undefined) parsed[name] = parsePort(text, flag);
  }
  if (call.options["withoutServer"] === true) parsed["isWithoutServer"] = true;
  if (call.options["firewall"] === true) parsed["hasFirewall"] = true;
  if (call.options["resetAccount"] === true) parsed["isAccountReset"] = true;
  const { join, caFile, allow } = call.options;
  if (join !== undefined) parsed["join"] = join === true ? "-" : join;
  const backups = optionText(call, "backups");
  if (call.options["takeOver"] === true) {
    if ((join ?? backups ?? parsed["watchUser"]) !== undefined)
      throw failure(
        "usage",
        "--take-over is for a member that watches",
        "run it without --join, --backups and --watch-user",
      );
    parsed["isTakenOver"] = true;
  }
  if (backups !== undefined) parsed["backups"] = parseStorage(backups);
  const ownSettings = optionText(call, "ownSettings");
  if (ownSettings !== undefined) parsed["ownSettings"] = parseOwnSettings(ownSettings, join !== undefined);
  if (typeof caFile === "string") parsed["caFile"] = resolve(caFile);
  if (typeof allow === "string") parsed["allow"] = (allow.match(/[^\s,]+/g) ?? [allow]).map(parseNetwork);
  return { ...parsed, ...parseKeepSessions(call) };
}

function parseStorage(text: string): string {
  if (text.startsWith("/") && !/\p{Cc}/u.test(text)) return resolve(text);
  if (/^s3:\/\/[a-z0-9][\w.-]+(?:\/[\w-][\w.-]*)*\/?$/.test(text)) return text.replace(/\/$/, "");
  // A URL may hold a key before its `@`.
  throw failure(
    "usage",
    `--backups is '${text.replace(/\/\/.*@/, "//...@")}'`,
    "give the absolute path of a directory, such as /mnt/backups, or s3://BUCKET or s3://BUCKET/PATH",
  );
}

function parseOwnSettings(text: string, isJoining: boolean): string[] {
  if (!isJoining) throw failure("usage", "--own-settings belongs to --join", "leave it out");
  const names =
    text
      .toLowerCase()
      .replaceAll("-", "_")
      .match(/[^\s,]+/g) ?? [];
  if (names.length > 0 && names.every((name) => /^[\w.]+$/.test(name))) return names;
  throw failure(
    "usage",
    "--own-settings takes names, and no values",
    "give names such as shared_buffers,work_mem, or all",
  );
}

/** Returns the directory of `inspect DIRECTORY`. */
export function parseInspect(call: CommandCall): string {
  const [, directory, ...extra] = call.operands;
  if (directory === undefined || extra.length > 0)
    throw usageFailure("'agent inspect' wants one directory", USAGE.inspect);
  rejectUnknownOptions(call, "inspect", ["config"]);
  return resolve(directory);
}

/** Parses `rehearse-upgrade VERSION`. Returns null for any other subcommand. */
export function parseRehearsal(call: CommandCall): Record<string, string | undefined> | null {
  const [subcommand, to, ...extra] = call.operands;
  if (subcommand !== "rehearse-upgrade") return null;
  if (to === undefined || extra.length > 0)
    throw usageFailure(`'agent ${subcommand}' wants one version`, USAGE[subcommand]);
  rejectUnknownOptions(call, subcommand, ["cluster", "dataDirectory"]);
  return { to, cluster: optionText(call, "cluster"), dataDirectory: optionText(call, "dataDirectory") };
}

function parseKeepSessions(call: CommandCall): Record<string, string | boolean> {
  const { keepSessions } = call.options;
  const [clientTls, cert, key, names] = ["clientTls", "tlsCert", "tlsKey", "tlsName"].map((name) =>
    optionText(call, name),
  );
  if (clientTls !== undefined && !["terminate", "require", "passthrough"].includes(clientTls))
    throw failure("usage", `--client-tls is '${clientTls}'`, "give terminate, require or passthrough");
  if ((cert === undefined || cert === "none") !== (key === undefined))
    throw failure("usage", "--tls-cert and --tls-key belong together", "give both files, or --tls-cert none alone");
  if (clientTls === "passthrough" && keepSessions === true)
    throw failure("usage", "--client-tls passthrough needs the applications' passwords", "give --keep-sessions FILE");
  const list = names?.match(/[^\s,]+/g) ?? [names ?? "none"];
  const invalid = list.find((name) => !isCertificateName(name));
  if (invalid !== undefined) throw failure("usage", `--tls-name has '${invalid}'`, `give ${CERTIFICATE_NAME_RULE}`);
  return {
    ...(keepSessions !== undefined && { keepSessions: keepSessions === true || resolve(keepSessions) }),
    ...(clientTls !== undefined && { clientTls }),
    ...(cert !== undefined && { tlsCert: cert === "none" ? cert : resolve(cert) }),
    ...(key !== undefined && { tlsKey: resolve(key) }),
    ...(names !== undefined && { tlsNames: list.join(", ") }),
  };
}

/** Returns the network in the notation of `pg_hba.conf`. */
function parseNetwork(text: string): string {
  const [address = "", bits, ...more] = text.toLowerCase().split("/");
  const maxBits = isIP(address) === 4 ? 32 : 128;
  // The agents add the other members.
  if (bits === undefined && address === "members") return "samehost";
  if (bits === undefined && ["all", "samenet"].includes(address)) return address;
  if (isIP(address) !== 0 && more.length === 0 && /^\d+$/.test(bits ?? "0") && Number(bits ?? 0) <= maxBits)
    return `${address}/${bits ?? maxBits}`;
  throw failure(
    "usage",
    `--allow has '${text}'`,
    "give networks such as 10.0.0.0/16, comma-separated, or members, samenet or all",
  );
}

/** Parses `service {start | stop | reload}` and returns the verb. Returns null for any other subcommand. */
export function parseServiceVerb({ operands: [subcommand, verb = "", ...extra] }: CommandCall): string | null {
  if (subcommand !== "service") return null;
  if (["start", "stop", "reload"].includes(verb) && extra.length === 0) return verb;
  throw usageFailure("'agent service' wants start, stop or reload", "agent service {start | stop | reload}");
}

/**
 * Parses `container [OPTIONS] -- ARGUMENTS` into setup's options for the first start and the server's arguments.
 * Returns null for any other subcommand.
 */
export function parseContainerCall(call: CommandCall): { words: object; command: string[] } | null {
  const [subcommand, ...command] = call.operands;
  if (subcommand !== "container") return null;
  if (call.options["backups"] !== undefined)
    throw failure("usage", "--backups is for a container that has joined", "run `rex agent setup --backups` in it");
  return { words: parseSetup({ ...call, options: { join: "", ...call.options } }), command };
}

export function parseRemove(call: CommandCall): void {
  rejectUnknownOptions(call, "remove", ["apply", "purge", "force"]);
  if (call.options["force"] && !call.options["purge"]) throw usageFailure("--force belongs to --purge", USAGE.remove);
}

/** Returns the options that `setup` or `remove` accepts. */
export function listActionOptions(action: SetupAction): OptionSpec[] {
  return SETUP_OPTIONS.filter(({ flags, summary }) => flags === "--apply" || summary.startsWith(`${action}:`));
}

/** Rejects options that belong to another subcommand. They would otherwise be ignored silently. */
function rejectUnknownOptions(call: CommandCall, action: keyof typeof USAGE, known: string[]): void {
  const other = Object.keys(call.options).find((name) => !known.includes(name));
  if (other === undefined) return;
  const flag = other.replaceAll(/[A-Z]/g, (letter) => `-${letter.toLowerCase()}`);
  throw usageFailure(`--${flag} does not apply to 'agent ${action}'`, USAGE[action]);
}

function toOptionName(flags: string): string {
  return (/--([a-z-]+)/.exec(flags)?.[1] ?? "").replaceAll(/-([a-z])/g, (_, letter: string) => letter.toUpperCase());
}

function parsePort(text: string, flag: string): number {
  const port = parseValue("count", text, flag);
  if (port < 1 || port > 65_535) throw failure("usage", `${flag} is '${text}'`, "give a port, 1 to 65535");
  return port;
}
