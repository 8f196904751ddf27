/**
 * The types that describe this host's database server, the interface that each engine implements for setup, and setup's
 * options.
 */
import type { Endpoint } from "#shared/domain/messages.ts";
import type { InheritedConfig } from "#shared/domain/host-replacement.ts";
import type { HostView } from "#shared/protocol/hosts.ts";
import type { AgentConfig } from "../../config/config.ts";
import type { EngineName } from "#shared/domain/position.ts";
import type { AdoptionInput, Adoption } from "./adoption.ts";
import type { OriginalState, Starter } from "./before.ts";
import type { ConfigTable } from "./config-text.ts";
import type { Host } from "./host.ts";
import type { Change } from "../../os/file-changes.ts";
import type { Task } from "./tasks.ts";
import type { EngineCheck } from "../../engine/requirements.ts";

export interface LocalServer {
  engine: EngineName;
  /** A Debian cluster name such as `15/main`, or the data directory if no package names the server. */
  name: string;
  dataDirectory: string;
  /** The running server's main process; null when it is down. */
  mainProcess: number | null;
  starter: Starter;
  /** The directory of the server's program; null if it is unknown. */
  binDirectory: string | null;
  /** The file to which the package sends the server's own output. */
  logFile: string | null;
}

/** What setup knows about a server: from querying it or, while it is down, from its files. */
export interface ServerFacts {
  port: number;
  socketDirectory: string;
  /** MariaDB and MySQL: the name of the socket, unless it is the usual one. */
  socketName?: string;
  /** Null if the server finds its configuration file by itself. */
  configFile: string | null;
  /** The account that owns the data directory. */
  account: SystemAccount;
  role: "primary" | "replica" | "down";
  /** The server from which this replica streams. */
  upstream: { host: string; port: number } | null;
  /** The replication streams of its replicas. */
  replicas: ReplicationStream[];
  /** The account with which replicas log in to their primary, and how that was inferred. Null if it is unknown. */
  replicationUser: { name: string; from: string } | null;
  /** The file with that account's password; null if none is found. */
  passwordFile: string | null;
  /** The addresses on which the server listens, as written in its configuration. */
  listenAddresses: string;
  /**
   * PostgreSQL's `pg_hba.conf`: its path, the roles that may replicate from other hosts, and whether that needs a
   * password. Null if unknown.
   */
  rules: { file: string; roles: string[]; askPassword: boolean } | null;
  /** Why the server cannot be taken over as it is, with the commands or options that fix it. */
  unfit: Task[];
  /** Why a running server could not be queried. Null if the query succeeded, or the server is down. */
  queryError: string | null;
  /** Whether that error is a timeout. */
  hasTimedOut?: boolean;
}

export interface SystemAccount {
  name: string;
  uid: number;
  gid: number;
  /** Null if the account has no home directory. */
  home: string | null;
}

export interface ReplicationStream {
  role: string;
  /** Null if the replica is connected over a Unix socket. */
  address: string | null;
  port: number;
}

export interface FoundServer {
  server: LocalServer;
  facts: ServerFacts;
}

/**
 * The parts of setup that differ between the engines. The methods only inspect the host and return planned changes,
 * except for `holdLog`.
 */
export interface Software {
  /** The product name for messages, such as "PostgreSQL". */
  title: string;
  /** The signal that shuts the server down cleanly. */
  stopSignal: "INT" | "TERM";
  /** Whether SIGHUP makes the server reload its configuration. */
  canReload: boolean;
  /** Lists the servers that a package or a systemd unit of this host defines. */
  packaged: (host: Host) => Promise<LocalServer[]>;
  /** The main process of the server of a data directory; null when it is down. */
  mainProcess: (dataDirectory: string) => number | null;
  /**
   * Describes a stopped server that belongs to no package, or an empty directory for a new one. Returns null if the
   * directory is neither.
   */
  at: (host: Host, dataDirectory: string) => LocalServer | null;
  facts: (host: Host, server: LocalServer) => Promise<ServerFacts>;
  /** Returns the keys of `[server]` that only this engine needs, or for which it has its own value. */
  values: (found: FoundServer) => ConfigTable;
  /**
   * Throws a SetupError that lists what the operator must change first. `checks` are the results of the agent's own
   * checks.
   */
  assertManageable: (host: Host, found: FoundServer, checks: readonly EngineCheck[]) => void;
  /**
   * Throws a SetupError if another failover manager controls the server. It is called when a plan is about to be
   * applied, not while it is made, so that the plan can still be shown.
   */
  assertNoOtherManager?: (found: FoundServer, checks: readonly EngineCheck[]) => void;
  /**
   * Lists what is still missing before every host can be a replica of every other. `table` is the `[server]` section.
   */
  tasks: (found: FoundServer, table: ConfigTable, checks: readonly EngineCheck[]) => Task[];
  /** Returns the original values of the settings that Interrex changes, or null if it has changed them already. */
  settingsBefore: (host: Host, dataDirectory: string) => OriginalState["settings"] | null;
  /** Plans what the dataservice needs inside the server before it can be bootstrapped. */
  prepare: (found: FoundServer, checks: readonly EngineCheck[]) => Change[];
  /** Returns the command with which the operator starts the server in MAINTENANCE. */
  startCommand: (host: Host, found: FoundServer) => string;
  /** Makes the server start read-only whoever starts it, if the agent does not already ensure that. */
  startReadOnly: (host: Host, found: FoundServer) => Change[];
  /** Plans to remove all of Interrex's settings and objects from the server. */
  restore: (host: Host, found: FoundServer, from: RemovalContext) => Promise<Change[]>;
  /** Plans to create a server if the software is installed without one. Returns null if that is not possible. */
  create: (host: Host) => Change | null;
  /** Whether the server holds no user data and has no client sessions. */
  isUnused: (host: Host, found: FoundServer) => Promise<boolean>;
  /**
   * Plans what the server needs to run without its former manager. Throws a SetupError if the operator must decide
   * something first.
   */
  inherit?: (host: Host, found: FoundServer, view: HostView) => Promise<Inheritance>;
  /**
   * The part of `inherit` that is needed even if the former manager was stopped before setup. It deals with the slots
   * that the manager has left, and checks whether the manager was told never to promote this server.
   */
  inheritRole?: (host: Host, found: FoundServer, view: HostView) => Promise<Omit<Inheritance, "passwordFile">>;
  /** Plans the settings, access rules and replication account with which any member can replicate from any other. */
  arrange: (host: Host, found: FoundServer, wanted: Arrangement) => Promise<Arranged>;
  /** Plans to restore what the agent needs, whoever has made the replication account. */
  repair?: (host: Host, found: FoundServer, agent: { table: ConfigTable }) => Promise<Change[]>;
  /** Plans to restore `interrex.service`. Only the primary may apply that. */
  repairTable?: (host: Host, found: FoundServer) => Promise<Change[]>;
  /** Plans to restore the rules and settings that `arrange` has written. `view` is null without the coordinator. */
  repairFiles: (
    host: Host,
    found: FoundServer,
    agent: { table: ConfigTable; view: HostView | null },
  ) => Promise<Change[]>;
  /** Returns null unless setup has written a line that says where the server listens. */
  findListenLine: (host: Host, found: FoundServer) => ListenLine | null;
  /** Plans to give the server a certificate if it has none. */
  certify: (host: Host, found: FoundServer) => Promise<Change[]>;
  /** Plans to create or correct the replication account. Returns no change if the account is already correct. */
  makeAccount: (found: FoundServer, login: AccountLogin) => Promise<Change[]>;
  /** Whether setup's replication login is open to more than the members, as it was by default before 0.8.0. */
  admitsOthers: (host: Host, found: FoundServer) => Promise<boolean>;
  /** Whether accounts say from where they may log in, so that only the primary can change that. */
  hasReplicatedAccess: boolean;
  /** Plans what `--allow` needs in the running server, after `admit` has written any files. */
  applyAllow: (found: FoundServer, wanted: { allow: readonly string[]; view: HostView }) => Promise<Change[]>;
  storePassword: (host: Host, found: FoundServer, login: { file: string; name: string; password: string }) => Change[];
  /** Plans how this host, which is about to become a copy of the primary, adopts the primary's configuration. */
  adopt: (host: Host, found: FoundServer, input: AdoptionInput) => Promise<Adoption>;
  /**
   * Returns the password with which replicas log in to `server`. It is derived from `given`, the password that the
   * coordinator provides. If that is null, it is read from this host's password file.
   */
  passwordFor: (found: FoundServer, login: { user: string; given: string | null; server: Endpoint }) => string;
  /**
   * Plans the access rules that let the replication account, which `arrange` creates, log in from the networks in
   * `allow`.
   */
  admit: (host: Host, found: FoundServer, allow: string[] | undefined) => Change[];
  /**
   * Plans to restrict the Unix socket to administrators, because the lease firewall cannot block it. Unless `isWanted`
   * is set, this is done only if it locks nobody out.
   */
  restrictSocket: (host: Host, found: FoundServer, isWanted: boolean) => Promise<Change[]>;
  /** Makes the primary retain its log for a copy. Returns a function that releases the log. */
  holdLog: (config: AgentConfig, primary: Endpoint) => Promise<() => Promise<void>>;
  /** Lists what the operator must do after the removal. */
  tasksAfter: (found: FoundServer, isBootstrapped: boolean, isLast: boolean) => Task[];
}

export interface ListenLine {
  path: string;
  line: string;
  replace: (line: string) => Change[];
}

export interface RemovalContext {
  member: string;
  before: OriginalState | null;
  /** Whether the dataservice was bootstrapped. Before that, the agent changes nothing in the server. */
  isBootstrapped: boolean;
  /** Whether this is the last member with an agent. */
  isLast: boolean;
}

export interface Inheritance {
  changes: Change[];
  tasks: Task[];
  /** The password file to use from now on. */
  passwordFile: string | null;
}

export interface Arrangement {
  member: string;
  /** Where the other hosts reach this one. */
  address: string;
  streamTag?: string | undefined;
  isPrimary: boolean;
  /** Whether this server's data is about to be replaced by a copy of the primary. */
  isCopied: boolean;
  /** Null if replicas log in with the operator's own account. */
  login: { name: string; password: string } | null;
  allow: string[] | undefined;
  /** Whether this setup also turns archiving on. */
  hasBackups?: boolean;
}

export interface Arranged {
  changes: Change[];
  tasks: Task[];
  /**
   * The check results to pass to `assertNoOtherManager`. They are made here because the agent's own checks cannot run
   * yet.
   */
  checks?: EngineCheck[];
  /** The agent cannot be set up until the operator has restarted the server, as `tasks` asks. */
  awaitsRestart?: true;
  /** The options that must go into the agent's configuration as a result of these changes. */
  options: Pick<SetupOptions, "rebuild" | "replicationUser" | "passwordFile">;
}

/** The options of `rex agent setup`: those from the command line, and some that setup derives itself. */
export interface SetupOptions {
  dataservice?: string | undefined;
  host?: string | undefined;
  coordinator?: string | undefined;
  tokenFile?: string | undefined;
  /** The source of the join line: a file, the line itself, or `-` for standard input. */
  join?: string | undefined;
  /** Null means that no CA file is needed for the coordinator any more. */
  caFile?: string | null | undefined;
  replicationUser?: string | undefined;
  passwordFile?: string | undefined;
  /** The networks from which replicas may log in. */
  allow?: string[] | undefined;
  hasFirewall?: boolean;
  /** Give the replication account the coordinator's password, even if the operator has chosen another. */
  isAccountReset?: boolean;
  /** The settings that a joining host does not adopt from the primary, or `all`. */
  ownSettings?: string[] | undefined;
  /** The settings of the host that this one replaces. */
  legacy?: InheritedConfig | undefined;
  streamTag?: string | undefined;
  /** Restart the agent even though none of its files has changed. */
  isAgentOutdated?: boolean;
  /** The repairs that this run has made already. None is tried twice. */
  repaired?: readonly string[];
  /** A Debian cluster name, such as `15/main`. */
  cluster?: string | undefined;
  dataDirectory?: string | undefined;
  /** This host has no server of the dataservice, only a connector. */
  isWithoutServer?: boolean;
  address?: string | undefined;
  rebuild?: string | undefined;
  connectorPort?: number | undefined;
  readOnlyPort?: number | undefined;
  /** The file with the applications' passwords, or true to keep sessions without such a file. */
  keepSessions?: string | true | undefined;
  clientTls?: string | undefined;
  /** A certificate file, given together with `tlsKey`, or `none` for a certificate from the dataservice's CA. */
  tlsCert?: string | undefined;
  tlsKey?: string | undefined;
  /** A comma-separated list, or `none`. */
  tlsNames?: string | undefined;
  /** The engine of the dataservice's servers, if it cannot be detected on this host. */
  engine?: EngineName | undefined;
  monitoringPort?: number | undefined;
  peerPort?: number | undefined;
  /** The account with which a watch-only agent logs in. */
  watchUser?: string | undefined;
  /** The agent has only watched so far, and is now to manage its server. */
  isTakenOver?: boolean;
  /** The shared directory for backups, which all members mount. */
  backups?: string | undefined;
  /** Further keys of `[server]`, which override those of the file. */
  serverKeys?: ConfigTable | undefined;
}

export interface AccountLogin {
  name: string;
  password: string;
  /** An account that exists gets `password`, unless this is `keep`. With `reset` it also loses its `REQUIRE`. */
  existing?: "keep" | "reset" | undefined;
  /** MariaDB and MySQL: the networks from which a new account may log in, besides the members. */
  allow?: readonly string[];
}
