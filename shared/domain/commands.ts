/**
 * The commands that the coordinator carries out as operations. From a row come the schema and type of its request, and
 * for a datasource also the console's help and completion. `shared/core/cluster/requests/` has what each does.
 */

export interface CommandRow {
  /** The fields of its request. */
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
    | "site"
    | "acceptLoss"
  )[];
  summary: string;
  /** Whether the console asks for confirmation. */
  isExpert?: true;
  /** The `kind` of its operation, if programs of the first release do not know the command. */
  listedAs?: string;
}

export const OPERATOR_COMMANDS = {
  switch: { takes: ["to", "site", "noKill"], summary: "moves the primary to a replica, losing nothing" },
  failover: {
    takes: ["to", "site", "force", "acceptLoss"],
    summary: "promotes a replica in place of a FAILED primary. With force you assert that a silent primary is dead",
    isExpert: true,
  },
  recover: { takes: [], summary: "brings every FAILED or SHUNNED member back as a replica" },
  "coordinator-restored": {
    takes: ["force"],
    summary: "says that the coordinator's storage was restored. With force it waits for no further member",
    isExpert: true,
  },
  "coordinator-takeover": {
    takes: ["force"],
    summary: "makes this coordinator decide in place of its copies. With force you assert that no other one runs",
    isExpert: true,
    listedAs: "coordinator-restored",
  },
  "set-policy": { takes: ["policy"], summary: "sets what happens without an operator" },
  "set-durability": { takes: ["durability", "sync"], summary: "sets how many replicas acknowledge each commit" },
  "datasource-fail": {
    takes: ["member"],
    summary: "marks it FAILED. A primary is fenced, and AUTOMATIC replaces it",
    isExpert: true,
  },
  "datasource-shun": {
    takes: ["member", "force", "drainMs"],
    summary:
      "keeps it out until you say otherwise; replication continues. With force also the primary: it is fenced, and nobody takes over",
  },
  "datasource-welcome": {
    takes: ["member", "force"],
    summary:
      "ends a shun without any repair: it is then OFFLINE. With force, while there is no primary, it becomes the primary with what it holds",
    isExpert: true,
  },
  "datasource-online": { takes: ["member"], summary: "takes it in again after `offline`" },
  "datasource-offline": {
    takes: ["member", "force"],
    summary: "takes it out for now; in AUTOMATIC it comes back by itself. With force also the primary, as with `shun`",
  },
  "datasource-recover": {
    takes: ["member", "force"],
    summary:
      "brings a FAILED or SHUNNED one back as a replica, or reopens the last primary if nobody has replaced it. With force also one whose agent has lost its state file",
  },
  "datasource-provision": {
    takes: ["member", "from", "force"],
    summary:
      "replaces its data directory by a copy of the least busy replica, or of the member after `from`. With force also if synchronous commits would wait meanwhile, or its agent has lost its state file",
    listedAs: "datasource-recover",
  },
  "datasource-restore": {
    takes: ["member", "force"],
    summary:
      "replaces a replica's data directory by the newest backup that its host finds; it then catches up. Force as with `provision`",
    listedAs: "datasource-recover",
  },
  "datasource-restart": {
    takes: ["member"],
    summary: "restarts the server of a replica, for settings or a minor version",
    listedAs: "datasource-recover",
  },
  "datasource-upgraded": {
    takes: ["member"],
    summary: "accepts the cluster that pg_upgrade has made of the last primary's, and opens it",
    isExpert: true,
    listedAs: "datasource-recover",
  },
  "datasource-acknowledge": {
    takes: ["member"],
    summary:
      "says that you know of the writes that it lost in automatic rebuilds. Their saved copies may be deleted from then on",
    listedAs: "datasource-recover",
  },
  "replicator-offline": {
    takes: ["member", "force"],
    summary:
      "orders a replica to stop receiving; `replicator.order` in the status says when it has. With force also if synchronous commits would wait",
    listedAs: "datasource-offline",
  },
  "replicator-online": {
    takes: ["member"],
    summary: "orders a replica to replicate from the primary again",
    listedAs: "datasource-online",
  },
  restart: {
    takes: ["onlyPending"],
    summary: "restarts the replicas' servers one after the other, then the primary's by a switch",
    listedAs: "recover",
  },
  cancel: { takes: [], summary: "cancels the operation under way; the answer is that operation", listedAs: "recover" },
} as const satisfies Record<string, CommandRow>;

export type CommandName = keyof typeof OPERATOR_COMMANDS;
export type DatasourceCommand = Extract<CommandName, `datasource-${string}`>;

/** Null for a name that is no command. */
export function commandRow(name: string): CommandRow | null {
  return Object.hasOwn(OPERATOR_COMMANDS, name) ? OPERATOR_COMMANDS[name as CommandName] : null;
}
