/** What setup reads in the files of Patroni and repmgr. The rules are those of Patroni 4.0. Spec: FOUND-14 */
import { expect, test } from "vitest";
import { type Slot, classifySlots } from "../../../../../agent/tools/setup/postgres/managers-slots.ts";
import { neverPromotedBy } from "../../../../../agent/tools/setup/postgres/inherit.ts";

const physical = (name: string, isActive = false): Slot => ({
  name,
  type: "physical",
  database: null,
  plugin: null,
  isActive,
});
const CDC: Slot = { name: "cdc", type: "logical", database: "shop", plugin: "pgoutput", isActive: false };
const SLOTS = [physical("barman"), CDC, physical("db_2"), physical("interrex_db_2"), physical("stranger", true)];

test.each([
  [{ slots: { barman: {} } }, ["db_2"], ["barman"]],
  [{ permanent_slots: { barman: {} }, slots: { cdc: {} } }, ["db_2"], ["barman"]],
  [{ permanent_replication_slots: { barman: {} } }, ["db_2"], ["barman"]],
  [{ permanent_slots: {}, slots: { barman: {}, db_2: {} } }, ["db_2"], ["barman"]],
  [{ ignore_slots: [{ type: "physical" }] }, ["db_2"], ["barman", "stranger"]],
  [{ ignore_slots: [{ database: "shop", plugin: "pgoutput" }] }, ["barman", "db_2"], ["cdc"]],
  [{ postgresql: { use_slots: "off" } }, [], []],
  [{}, [], []],
])(
  "with Patroni's settings %j, the replication slots %j count as made for members, and %j as kept for other consumers",
  (patroni, members, others) => {
    expect(classifySlots(SLOTS, patroni, ["db-1", "db-2"])).toEqual({ members, others });
  },
);

test("the agent recognises an unused replication slot that repmgr left behind, but not one that is in use", () => {
  const slots = [physical("repmgr_slot_1"), physical("repmgr_slot_9", true), physical("barman")];
  expect(classifySlots(slots, {}, [])).toEqual({ members: ["repmgr_slot_1"], others: [] });
});

test.each([
  ["tags:\n  nofailover: true # reports\n", true],
  ["tags: {nofailover: yes, nosync: false}", true],
  ['{"tags": {"nofailover": true}}', true],
  ['tags:\n  nofailover: "false"\n', true],
  ["tags:\n  nofailover: False\n  failover_priority: 0\n", false],
  ["tags:\n  # nofailover: true\n", false],
  ["tags:\n  nofailover:\n  failover_priority: -1\n", true],
  ["tags:\n  failover_priority: 2\n", false],
  ["priority=0\n", true],
  ["#priority=0\npriority = 60\n", false],
])("Patroni's configuration %j forbids a promotion: %s", (text, isBarred) => {
  expect(neverPromotedBy(text) !== null).toBe(isBarred);
});
