/** Problems of members whose servers are configured differently from the primary. */
import { joinWithAnd, rex, defineRows, advise } from "./declare.ts";

interface DifferenceFacts {
  [fact: string]: string | boolean | readonly string[];
  member: string;
  primary: string;
  /** The first differences, with their values. */
  shown: readonly string[];
  /** The names of all differences, and the names of those that are not in `shown`. */
  names: readonly string[];
  further: readonly string[];
  refusesLogins: boolean;
}

const differenceRow = defineRows<DifferenceFacts>({
  member: "db2",
  primary: "db1",
  shown: ["timezone: 'UTC' on db2, 'Europe/Berlin' on db1"],
  names: ["timezone"],
  further: [],
  refusesLogins: false,
});

function formatDifferenceList({ shown, further }: DifferenceFacts): string {
  return `${shown.join("; ")}${further.length > 0 ? `; and ${joinWithAnd(further)}` : ""}.`;
}

function remedy({ names }: DifferenceFacts) {
  const name = names.length === 1 ? names.join() : "NAME";
  // Copying the primary's value would make the member refuse writes too.
  const readOnly = names.find((each) => /(?:transaction|tx)_read_only$/.test(each));
  return advise`Make them the same${readOnly ? `, with ${readOnly} off` : ""}; ${rex("config diff")} lists all differences. If this is intended, run \`config allow-difference ${name}\`.`;
}

const COLLATION_EXAMPLE = {
  member: "db2",
  primary: "db1",
  database: "shop",
  /** Empty for the database's default. */
  collation: "",
  locale: "en_US.UTF-8",
  built: "2.27",
  actual: "2.36",
  /** Other databases that have affected indexes. */
  others: [] as readonly string[],
  /** Whether the primary's collation library has the same version as the member's. */
  isPrimaryAlike: false as boolean,
};

function collationRemedy({
  member,
  primary,
  database,
  collation,
  locale,
  built,
  isPrimaryAlike,
}: typeof COLLATION_EXAMPLE) {
  const refresh =
    collation === "" ? `DATABASE ${database} REFRESH COLLATION VERSION` : `COLLATION ${collation} REFRESH VERSION`;
  const reindex = `connect to ${database}, and run \`REINDEX DATABASE ${database}\` and then \`ALTER ${refresh}\``;
  const allow = `If both versions sort alike, run \`config allow-difference collation:${locale}\`.`;
  return isPrimaryAlike
    ? `On ${primary}, ${reindex}. ${allow}`
    : `Install version ${built} of the library on ${member}, and restart its server. Or move to its version: run \`switch to ${member} --force\`, ${reindex}. ${allow}`;
}

export const DIFFERENCE_PROBLEMS = {
  "collation-mismatch": defineRows(COLLATION_EXAMPLE)({
    detail: ({ member, database, locale, built, actual, others }) =>
      `Queries on ${member} can miss rows: indexes in database ${database} were built with version ${built} of the collation ${locale}, and its host has ${actual || "no version"}.${others.length > 0 ? ` Indexes in ${joinWithAnd(others)} are affected too.` : ""}`,
    remedy: collationRemedy,
    severity: "warning",
    note: "PostgreSQL, after an upgrade of glibc or ICU. Unless the primary has the same version, no reader is sent to such a replica, a switch to it needs `--force`, and a failover prefers another.",
  }),
  "members-differ": differenceRow({
    detail: (facts) =>
      `${facts.refusesLogins ? `As the primary, ${facts.member} would refuse logins that ${facts.primary} accepts` : `${facts.member} is not configured like the primary, and clients may get other results there`}. ${formatDifferenceList(facts)}`,
    remedy,
    severity: "warning",
    note: "Clients would notice a failover to this member, so another one is preferred. A switch to it is refused if logins would be rejected.",
  }),
  "members-differ-slightly": differenceRow(
    {
      detail: (facts) => `${facts.member} is not configured like the primary. ${formatDifferenceList(facts)}`,
      remedy,
      severity: "info",
      note: "Advisory. It covers sizes, logging, defaults of another version, or any difference of a member that is never the primary.",
    },
    { shown: ["work_mem: '4MB' on db2, '64MB' on db1"], names: ["work_mem"] },
  ),
  "replica-older": defineRows({ member: "db1", version: "10.11", primary: "db2", primaryVersion: "11.8" })({
    detail: ({ member, version, primary, primaryVersion }) =>
      `${member} runs version ${version}, and replicates from ${primary}, which runs ${primaryVersion}. A new feature can stop its replication, and a new table or column can silently get another collation there.`,
    remedy: ({ member }) =>
      `Upgrade ${member} next (docs/operate/upgrade-mysql.md). Until then, avoid schema changes and new features.`,
    severity: "warning",
    note: "MariaDB and MySQL, during [an upgrade](../operate/upgrade-mysql.md). Releases of the same series do not count.",
  }),
  "not-compared": defineRows({ member: "db2", why: "the server did not answer within 3000 ms" })({
    detail: ({ member, why }) => `The configuration of ${member} could not be read for comparison: ${why}.`,
    remedy: () => "Run `rex agent --check` there.",
    severity: "info",
    note: "Advisory. Its list of differences is out of date or missing.",
  }),
};
