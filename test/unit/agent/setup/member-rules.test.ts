/** Rules for members that have moved to another network. Spec: HOSTS-4 */
import { expect, test } from "vitest";
import { linesForMembers } from "../../../../agent/engine/postgres/config/member-rules.ts";

test("only members outside the allowed networks get their own pg_hba.conf rules, and one with an unknown address keeps its rules", () => {
  const block = (title: string, lines: string[]) => `# Interrex: ${title}\n${lines.join("\n")}\n# Interrex: end\n`;
  const rules = block("replicas, and their rewind", ["hostssl replication interrex samenet scram-sha-256"]);
  const members = (db3: string | null) =>
    new Map([
      ["db2", "10.0.0.2"],
      ["db3", db3],
    ]);
  const lines = linesForMembers(rules, members("10.1.0.3"), "10.0.0.0/24");
  expect(lines).toEqual([
    "hostssl replication interrex 10.1.0.3/32 scram-sha-256 # db3",
    "hostssl postgres interrex 10.1.0.3/32 scram-sha-256 # db3",
  ]);
  const after = block("members in other networks", lines) + rules;
  expect(linesForMembers(after, members(null), "10.0.0.0/24")).toEqual(lines);
  expect(linesForMembers(after, new Map([["db2", "10.0.0.2"]]), "10.0.0.0/24")).toEqual([]);
  expect(linesForMembers("host replication own all md5\n", members("10.1.0.3"), null)).toEqual([]);
});
