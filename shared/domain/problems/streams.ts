/** Replication problems that the coordinator finds by comparing members. */
import { formatDuration } from "../durations.ts";
import { joinWithAnd, rex, defineRows, advise, withFullStop } from "./declare.ts";

const REFUSAL_EXAMPLE = {
  member: "db2",
  primary: "db1" as string | null,
  refused: ["db1"] as readonly string[],
  said: "...",
  advice: "",
  /** Has "account" if the fault is in the account, which the replicas get from the primary. */
  names: [] as readonly string[],
};

export const STREAM_PROBLEMS = {
  "replica-behind": defineRows<{ member: string; ageMs: number; neverPrimary: boolean; isDelayed?: boolean }>({
    member: "db2",
    ageMs: 87_000,
    neverPrimary: false,
  })({
    detail: ({ member, ageMs }) => `${member} is ${formatDuration(ageMs)} behind the primary.`,
    remedy: ({ isDelayed }) =>
      isDelayed
        ? "It has a configured delay (recovery_min_apply_delay, or MASTER_DELAY or SOURCE_DELAY). Remove that unless it is meant."
        : "Look for a long query there, a configured delay, or a slow disk or network.",
    severity: ({ neverPrimary }) => (neverPrimary ? "info" : "warning"),
    note: "Its data is more than a minute old. Its readers see old rows, and a failover to it takes longer or loses writes. For a member that is `never-primary` it is only `info`.",
  }),
  "replication-refused": defineRows(REFUSAL_EXAMPLE)({
    detail: ({ member, refused, said }) =>
      withFullStop(`The server of ${member} refuses new replication connections of ${joinWithAnd(refused)}: ${said}`),
    remedy: ({ advice }) => advice,
    severity: "warning",
    note: "Open streams continue, but after a restart, a switch or a failover commits would wait or be unprotected. A switch to that member needs `--force`.",
  }),
  "primary-not-sending": defineRows({
    member: "db1",
    members: ["db2", "db3"] as readonly string[],
    log: "WAL",
    said: "10.0.0.1:5432 does not answer",
  })({
    detail: ({ member, members, log, said }) =>
      withFullStop(`${joinWithAnd(members)} do not receive the ${log} of ${member}: ${said}`),
    remedy: ({ member }) =>
      advise`Check the address of ${member} in its agent.toml, the name service if that is a name, its firewall, and its server's error log. Outside AUTOMATIC, run ${rex("recover")} afterwards.`,
    severity: "warning",
    note: "Several replicas report `not-streaming` with the same reason. Their data grows old, and a failover could lose writes.",
  }),
};
