/** Rules for members that have moved to another network. Spec: HOSTS-4 */
import { expect, test } from "vitest";
import { linesForMembers } from "../../../../agent/engine/postgres/config/member-rules.ts";

const block = (title: string, lines: string[]) => `# Interrex: ${title}\n${lines.join("\n")}\n# Interrex: end\n`;

test("only members outside the allowed networks get their own pg_hba.conf rules, and one with an unknown address keeps its rules", () => {
  const rules = block("replicas, and their rewind", ["hostssl replication interrex samenet scram-sha-256"]);
  const members = (db3: string | null) =>
    new Map([
      ["db2", "10.0.0.2"],
      ["db3", db3],
    ]);
  const lines = linesForMembers(rules, { members: members("10.1.0.3") }, "10.0.0.0/24");
  expect(lines).toEqual([
    "hostssl replication interrex 10.1.0.3/32 scram-sha-256 # db3",
    "hostssl postgres interrex 10.1.0.3/32 scram-sha-256 # db3",
  ]);
  const after = block("members in other networks", lines) + rules;
  expect(linesForMembers(after, { members: members(null) }, "10.0.0.0/24")).toEqual(lines);
  expect(linesForMembers(after, { members: new Map([["db2", "10.0.0.2"]]) }, "10.0.0.0/24")).toEqual([]);
  expect(linesForMembers("host replication own all md5\n", { members: members("10.1.0.3") }, null)).toEqual([]);
});

test("by default exactly the members are admitted, also one that joins, moves, is behind NAT or is removed", () => {
  const rules = block("replicas, and their rewind", ["host replication interrex samehost scram-sha-256"]);
  let lines: string[] = [];
  const admit = (members: Record<string, string | null> | null, sources: Record<string, string> = {}) => {
    const admissions = {
      members: members && new Map(Object.entries(members)),
      sources: new Map(Object.entries(sources)),
    };
    lines = linesForMembers(block("members in other networks", lines) + rules, admissions, "10.0.0.0/24");
    return lines.filter((line) => line.includes(" replication ")).map((line) => line.split(" ")[3]);
  };
  expect(admit(null, { db2: "10.0.0.2" })).toEqual(["10.0.0.2/32"]);
  expect(admit({ db2: null, db3: "10.0.0.3" })).toEqual(["10.0.0.2/32", "10.0.0.3/32"]);
  expect(admit({ db2: "10.0.0.2", db3: "10.0.0.3" }, { db2: "10.0.0.2" })).toEqual(["10.0.0.2/32", "10.0.0.3/32"]);
  expect(admit({ db2: "10.0.0.22", db3: "db3.example" }, { db3: "192.0.2.3" })).toEqual([
    "10.0.0.22/32",
    "192.0.2.3/32",
  ]);
  expect(admit(null)).toEqual(["10.0.0.22/32", "192.0.2.3/32"]);
  expect(admit({ db2: null })).toEqual(["10.0.0.22/32"]);
});
