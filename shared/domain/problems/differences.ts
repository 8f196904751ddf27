/** Members whose servers are not configured alike. */
import { listed, rex, rowsWith, say } from "./declare.ts";

interface Differing {
  [fact: string]: string | boolean | readonly string[];
  member: string;
  primary: string;
  /** The first differences, with their values. */
  shown: readonly string[];
  /** All that differ, and those of them that are not shown. */
  names: readonly string[];
  further: readonly string[];
  refusesLogins: boolean;
}

const differing = rowsWith<Differing>({
  member: "db2",
  primary: "db1",
  shown: ["timezone: 'UTC' on db2, 'Europe/Berlin' on db1"],
  names: ["timezone"],
  further: [],
  refusesLogins: false,
});

function listOf({ shown, further }: Differing): string {
  return `${shown.join("; ")}${further.length > 0 ? `; and ${listed(further)}` : ""}.`;
}

function remedy({ names }: Differing) {
  const name = names.length === 1 ? names.join() : "NAME";
  return say`Make them the same; ${rex("config diff")} lists all differences. If this is intended, run \`config allow-difference ${name}\`.`;
}

export const DIFFERENCES = {
  "members-differ": differing({
    detail: (facts) =>
      `${facts.refusesLogins ? `As the primary, ${facts.member} would refuse logins that ${facts.primary} accepts` : `${facts.member} is not configured like the primary, and clients may get other results there`}. ${listOf(facts)}`,
    remedy,
    severity: "warning",
    note: "Clients would notice a failover to this member, so another one is preferred. A switch to it is refused if logins would be rejected (ALIKE-3).",
  }),
  "members-differ-slightly": differing(
    {
      detail: (facts) => `${facts.member} is not configured like the primary. ${listOf(facts)}`,
      remedy,
      severity: "info",
      note: "A warning: sizes, logging, defaults of another version, or any difference of a member that is never the primary.",
    },
    { shown: ["work_mem: '4MB' on db2, '64MB' on db1"], names: ["work_mem"] },
  ),
  "not-compared": rowsWith({ member: "db2", why: "the server did not answer within 3000 ms" })({
    detail: ({ member, why }) => `The configuration of ${member} could not be read for comparison: ${why}.`,
    remedy: () => "Run `rex agent --check` there.",
    severity: "info",
    note: "A warning: what is said of its differences is out of date, or missing.",
  }),
};
