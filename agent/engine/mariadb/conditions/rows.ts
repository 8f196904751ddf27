/** The conditions that MariaDB and MySQL have in common. */
import type { Guarantee } from "#shared/domain/messages.ts";
import { textOf } from "../connection/connection.ts";
import type { Seldom } from "./facts.ts";

/** A global variable that an operator may have changed on purpose, so the agent only reports it. */
export function setting(name: string, wanted: string, guarantees: Guarantee[], remedy?: string): Seldom {
  return {
    code: name.replaceAll("_", "-"),
    line: name,
    guarantees,
    must: `\`${name}\` is ${wanted}.`,
    judge: ({ settings }) =>
      String(settings[name]) === wanted
        ? null
        : {
            found: `${name} is ${String(settings[name])}, not ${wanted}`,
            remedy: remedy ?? `Run \`SET GLOBAL ${name} = ${wanted}\` there.`,
          },
  };
}

/** For a variable that cannot be set while the server runs. */
export function atRestart(name: string): string {
  return `Remove ${name} from the server's option files, and restart it.`;
}

export const COMMON_VARIABLES = ["sync_binlog", "innodb_flush_log_at_trx_commit", "binlog_format"];

/** After a crash of the host, tables and binary log could differ, or lack what the server has acknowledged. */
export const DURABLE_LOG = [
  setting("sync_binlog", "1", ["G2", "G5"]),
  setting("innodb_flush_log_at_trx_commit", "1", ["G2", "G5"]),
  setting("binlog_format", "ROW", ["G5"]),
];

export const LOG_ON_DISK: Seldom = {
  code: "log-in-memory",
  guarantees: ["G2", "G5"],
  must: "The binary log and the relay log are not located on a tmpfs.",
  judge: ({ volatile }) =>
    volatile.length === 0
      ? null
      : {
          found: `a reboot empties ${volatile.join(" and ")}, where its binary log or relay log is located`,
          remedy: "Stop the server, move these files to a disk, and change log_bin or relay_log in its option file.",
        },
};

/** Positions do not show what is left out: members that differ count as equal. */
export const NO_FILTERS: Seldom = {
  code: "replication-filters",
  line: "replication filters",
  guarantees: ["G2", "G5"],
  must: "No filter leaves anything out of the binary log, or out of what a replica applies.",
  judge: ({ settings, replica, logFilters }) => {
    const all = Object.entries({ ...logFilters, ...settings, ...replica }).flatMap(([name, value]) =>
      /^(?:replicate_|binlog_(?:do|ignore)_db)/i.test(name) && !["", "REPLICATE"].includes(textOf(value))
        ? [`${name.toLowerCase()} = ${textOf(value)}`]
        : [],
    );
    if (all.length === 0) return null;
    return {
      found: `a failover loses what its filters leave out (${[...new Set(all)].join(", ")})`,
      remedy: "Remove them from the server and from its option files, and provision the members that lack data.",
    };
  },
};
