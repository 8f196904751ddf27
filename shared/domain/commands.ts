/**
 * The table of the commands that the coordinator runs as operations. The schema and type of each request are generated
 * from its row, and for datasource commands also the console's help and completion. The commands are implemented in
 * `shared/core/cluster/requests/`.
 */
import type { ListedJobKind } from "./jobs.ts";
import type { HostName, MemberName } from "./names.ts";
import type { LogAmount } from "./position.ts";

/**
 * The conditions that a command can guarantee when it succeeds. The simulator checks them against its hosts and
 * connectors at that moment, except on hosts that the operation lists as `unconfirmed`. Spec: COMMAND-1
 */
export const POSTCONDITIONS = {
  "primary-open": "A primary accepts writes: the member that was named, or one in the site that was named.",
  "all-follow": "The primary holds its lease, and every other member replicates from it.",
  "primary-moved": "It is another member than before, and has every write that the old primary acknowledged.",
  "transactions-spared": "With `noKill`, no transaction was terminated.",
  "loss-as-accepted": "If `acceptLoss` names a member, the new primary has all that this member had.",
  "members-serve": "Every member that was FAILED or SHUNNED has replicated from the primary.",
  "member-serves": "The member replicates from the primary, or is the primary.",
  "no-clients": "Its server accepts no writes, and no connector sends it new readers.",
  "policy-known":
    "The agents have stored the policy. In MAINTENANCE no firewall closes the primary's port automatically.",
  "commits-wait-as-set":
    "The primary's commits wait for that many replicas, or with `degrade` for those that are left.",
  "data-replaced": "The member has a new data directory.",
  restarted: "The servers concerned have been started again.",
  "config-in-force": "Every member's server runs with the new configuration.",
  upgraded: "Every member has the new version, unless only a check was asked for.",
  "receives-nothing": "The member's server has stopped receiving.",
  "work-ended": "No host works for the cancelled operation any more, and no session is blocked.",
  "coordinator-obeyed": "The primary's agent has chosen this coordinator, unless you continued without it by force.",
  "settings-in-force":
    "The agents poll as often as is set, and the primary has the lease and the sync set that follow from it.",
  "host-barred": "After the last token of an agent: the other agents refuse that host their promises.",
  "connector-obeys": "The connector refuses new clients, or lets them in, as was ordered.",
  "backup-made": "When it is listed as done, the member has completed a backup that it began after the request.",
  "backup-ended": "The member's backup tool has ended.",
  "restore-proved": "When it is listed as done, the member has restored and read a backup after the request.",
  "verification-ended": "The member has ended the verification, and removed its scratch directory.",
  recorded: "The coordinator has stored it. What follows from it is an operation of its own.",
} as const;

export type Postcondition = keyof typeof POSTCONDITIONS;

export interface CommandRow {
  /** The fields of the command's request. */
  takes: readonly (
    | "member"
    | "to"
    | "from"
    | "force"
    | "policy"
    | "durability"
    | "sync"
    | "drainMs"
    | "onlyPending"
    | "noKill"
    | "inPlace"
    | "site"
    | "acceptLoss"
    | "op"
    | "settings"
    | "hba"
    | "restart"
    | "version"
    | "check"
  )[];
  /** The postconditions that hold when the command has succeeded. */
  ensures: readonly [Postcondition, ...Postcondition[]];
  summary: string;
  /** Whether the console asks for confirmation. */
  isExpert?: true;
  /**
   * The `kind` under which the API reports this command's operation. It is set for commands that clients of the first
   * release do not know.
   */
  listedAs?: string;
}

export const OPERATOR_COMMANDS = {
  switch: {
    takes: ["to", "site", "noKill", "force"],
    ensures: ["primary-open", "primary-moved", "transactions-spared"],
    summary: "moves the primary to a replica, losing no commit. With force also to one that would refuse logins",
  },
  failover: {
    takes: ["to", "site", "force", "acceptLoss"],
    ensures: ["primary-open", "loss-as-accepted"],
    summary: "promotes a replica in place of a FAILED primary. With force you assert that a silent primary is dead",
    isExpert: true,
  },
  recover: {
    takes: [],
    ensures: ["members-serve"],
    summary: "brings every FAILED or SHUNNED member back as a replica",
  },
  adopt: {
    takes: ["force"],
    ensures: ["primary-open", "all-follow"],
    summary:
      "begins to manage a watched dataservice, and cuts no session. With force you assert that no other manager is active where agents cannot check",
    listedAs: "founding",
  },
  "coordinator-restored": {
    takes: ["force"],
    ensures: ["recorded"],
    summary: "says that the coordinator's storage was restored. With force it waits for no further member",
    isExpert: true,
  },
  "coordinator-takeover": {
    takes: ["force"],
    ensures: ["coordinator-obeyed"],
    summary: "makes this coordinator the active one. With force you assert that no other one runs",
    isExpert: true,
    listedAs: "coordinator-restored",
  },
  "set-policy": { takes: ["policy"], ensures: ["policy-known"], summary: "sets what happens without an operator" },
  "set-durability": {
    takes: ["durability", "sync"],
    ensures: ["commits-wait-as-set"],
    summary: "sets how many replicas acknowledge each commit",
  },
  "datasource-fail": {
    takes: ["member"],
    ensures: ["no-clients"],
    summary: "marks it FAILED. A primary is fenced, and AUTOMATIC replaces it",
    isExpert: true,
  },
  "datasource-shun": {
    takes: ["member", "force", "drainMs"],
    ensures: ["no-clients"],
    summary:
      "keeps it out of service until you bring it back; replication continues. With force also the primary: it is fenced, and no member takes over",
  },
  "datasource-welcome": {
    takes: ["member", "force"],
    ensures: ["recorded"],
    summary:
      "ends a shun without any repair: it is then OFFLINE. With force, while there is no primary, it is chosen as the next primary with the data it has: AUTOMATIC promotes it, and so does `recover`",
    isExpert: true,
  },
  "datasource-online": {
    takes: ["member"],
    ensures: ["member-serves"],
    summary: "puts it back in service after `offline`",
  },
  "datasource-offline": {
    takes: ["member", "force"],
    ensures: ["no-clients"],
    summary: "takes it out of service for now; AUTOMATIC brings it back. With force also the primary, as with `shun`",
  },
  "datasource-recover": {
    takes: ["member", "force", "inPlace"],
    ensures: ["member-serves"],
    summary:
      "brings a FAILED or SHUNNED member back as a replica, or reopens the last primary if it was not replaced. With force also one whose agent has lost its state file",
  },
  "datasource-provision": {
    takes: ["member", "from", "force", "inPlace"],
    ensures: ["data-replaced", "member-serves"],
    summary:
      "replaces its data directory with a clone of the least busy replica, or of the member after `from`. With force also if synchronous commits would wait meanwhile, or its agent has lost its state file",
    listedAs: "datasource-recover",
  },
  "datasource-restore": {
    takes: ["member", "force"],
    ensures: ["data-replaced", "member-serves"],
    summary:
      "replaces a replica's data directory with the newest backup that its host finds; it then catches up. Force as with `provision`, and also if that backup has failed its verification",
    listedAs: "datasource-recover",
  },
  "datasource-restart": {
    takes: ["member"],
    ensures: ["restarted", "member-serves"],
    summary: "restarts the server of a replica, for settings or a minor version",
    listedAs: "datasource-recover",
  },
  "datasource-upgraded": {
    takes: ["member"],
    ensures: ["member-serves"],
    summary: "accepts the cluster that pg_upgrade has made on the last primary, and opens it for writes",
    isExpert: true,
    listedAs: "datasource-recover",
  },
  "datasource-acknowledge": {
    takes: ["member"],
    ensures: ["recorded"],
    summary:
      "confirms that you know of the writes that it lost in automatic rebuilds. Their saved copies may be deleted from then on",
    listedAs: "datasource-recover",
  },
  "replicator-offline": {
    takes: ["member", "force"],
    ensures: ["receives-nothing"],
    summary:
      "orders a replica to stop receiving; `replicator.order` in the status says when it has. With force also if synchronous commits would wait",
    listedAs: "datasource-offline",
  },
  "replicator-online": {
    takes: ["member"],
    ensures: ["member-serves"],
    summary: "orders a replica to replicate from the primary again",
    listedAs: "datasource-online",
  },
  restart: {
    takes: ["onlyPending"],
    ensures: ["restarted", "primary-open"],
    summary: "restarts the replicas' servers one after the other, then the primary's by a switch",
    listedAs: "recover",
  },
  config: {
    takes: ["settings", "hba", "restart"],
    ensures: ["config-in-force"],
    summary: "changes settings or the lines of pg_hba.conf on all servers: a trial, the replicas, the primary last",
    listedAs: "recover",
  },
  "config-undo": {
    takes: ["restart"],
    ensures: ["config-in-force"],
    summary: "brings back the configuration from before the last change, in the same way",
    listedAs: "recover",
  },
  upgrade: {
    takes: ["version", "check"],
    ensures: ["upgraded"],
    summary: "upgrades PostgreSQL on all members to a major version that their hosts have installed",
    listedAs: "recover",
  },
  "upgrade-finish": {
    takes: [],
    ensures: ["recorded"],
    summary: "deletes the directories that an upgrade has left on the hosts",
    listedAs: "recover",
  },
  "upgrade-undo": {
    takes: [],
    ensures: ["recorded"],
    summary:
      "returns to the old version if the upgraded primary is lost before a replica has followed it. Its writes are lost",
    isExpert: true,
    listedAs: "recover",
  },
  cancel: {
    takes: ["op"],
    ensures: ["work-ended"],
    summary: "cancels the operation under way, with `op` only if it is that one; the answer is that operation",
    listedAs: "recover",
  },
} as const satisfies Record<string, CommandRow>;

/**
 * The other requests that change a dataservice. They are not operations: they have succeeded once the API has
 * responded. `typed` is the console command.
 */
export const OPERATOR_CHANGES = {
  settings: { typed: "set SETTING VALUE", ensures: ["settings-in-force"] },
  "add-member": { typed: "member add", ensures: ["recorded"] },
  "set-member": { typed: "member set", ensures: ["recorded"] },
  "remove-member": { typed: "member remove", ensures: ["no-clients"] },
  "replace-member": { typed: "member replace", ensures: ["no-clients"] },
  "add-router": { typed: "router add", ensures: ["recorded"] },
  "remove-router": { typed: "router remove", ensures: ["recorded"] },
  "order-connector": { typed: "router HOST ORDER", ensures: ["connector-obeys"] },
  "set-site": { typed: "site set", ensures: ["settings-in-force"] },
  "bar-host": { typed: "token revoke", ensures: ["host-barred"] },
  "begin-backup": { typed: "backup", ensures: ["backup-made"] },
  "cancel-backup": { typed: "cancel backup", ensures: ["backup-ended"] },
  "begin-verify": { typed: "backup verify", ensures: ["restore-proved"] },
  "cancel-verify": { typed: "cancel verify", ensures: ["verification-ended"] },
} as const satisfies Record<string, Pick<CommandRow, "ensures"> & { typed: string }>;

/** What hosts must confirm before a request counts as successful. Spec: COMMAND-2 */
export type AwaitedConfirmation =
  | { kind: "policy" | "settings" | "sites" | "routes" | "takeover" }
  | { kind: "bar" | "connector"; host: HostName }
  | { kind: "adoption"; primary: MemberName }
  | { kind: "job-end"; job: ListedJobKind; host: HostName }
  | { kind: "replicator"; member: MemberName; to: "offline" | "online" };

export type CommandName = keyof typeof OPERATOR_COMMANDS;
export type DatasourceCommand = Extract<CommandName, `datasource-${string}`>;

/** Returns null if there is no such command. */
export function findCommandRow(name: string): CommandRow | null {
  return Object.hasOwn(OPERATOR_COMMANDS, name) ? OPERATOR_COMMANDS[name as CommandName] : null;
}

/**
 * The loss that a failover to another site would cause, as stated when that failover is refused: the best candidate,
 * and how much log it is missing.
 */
export interface ShownLoss extends LogAmount {
  member: MemberName;
}
