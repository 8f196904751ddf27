/** Replication problems that the coordinator finds by comparing members. */
import { formatDuration } from "../durations.ts";
import { joinWithAnd, rex, defineRows, advise, withFullStop } from "./declare.ts";

const REFUSAL_EXAMPLE = {
  member: "db2",
  primary: "db1" as string | null,
  refused: ["db1"] as readonly string[],
  said: "...",
  advice: "",
  /**
   * Has "account" if the fault is in the account, which the replicas get from the primary. Has "from-setup" if setup
   * has made that account, and "no-password" if the refused host has lost its password.
   */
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
    remedy: ({ member, primary, refused, advice, names }) => {
      const [setup, others] = ["`rex agent setup --apply`", joinWithAnd(refused)];
      if (names.includes("other") || !names.some((name) => name === "from-setup" || name === "no-password"))
        return advice;
      if (names.includes("rule"))
        return `Run ${setup} on ${member}, which restores its lines in pg_hba.conf. No rule above them may reject the role.`;
      if (names.includes("no-password")) return `Run ${setup} on ${others}, which restores the password file.`;
      const changed = `Setup keeps a password or a REQUIRE that you or a dump have given the account. In that case, write the password or the certificate into the password file of every member, or undo the change: run \`rex agent setup --reset-account --apply\` on ${primary ?? "the primary"}, and then on the other members.`;
      return member === primary
        ? `Run ${setup} on ${member}, which restores the account. If the problem remains, run it on ${others} too. ${changed}`
        : `Run ${setup} on ${others}, which corrects the password file. ${changed} If the problem remains although ${member} has caught up, provision ${member}.`;
    },
    severity: "warning",
    note: "Open streams continue, but after a restart, a switch or a failover commits would wait or be unprotected. A switch to that member needs `--force`. PostgreSQL refuses an expired password (`VALID UNTIL`) in the same words as a wrong one.",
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
