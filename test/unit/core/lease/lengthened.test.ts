/** A late reply brings a longer lease, while promises for the shorter one are on their way. Spec: ALONE-4 */
import { expect, test } from "vitest";
import { clocksAt } from "../builders.ts";
import { give, leaseOf, type Member, memberPhases, openForMs, promised, replyWith } from "../member-events.ts";

const LONG_MS = 30_000;
const LATE_MS = 4_000;
const OF_THREE = { ...leaseOf(4)!, electorateVersion: 2, electorate: ["db1", "db2", "db3"] };

function awaitingReply(): Member {
  const member = memberPhases.open();
  give(member, replyWith(member, { lease: OF_THREE }));
  member.atMs += LATE_MS;
  return member;
}

function lengthen(member: Member): void {
  const reply = replyWith(member, { lease: { ...OF_THREE, ttlMs: LONG_MS, promiseBindsMs: LONG_MS + 2_000 } });
  give(member, Object.assign(reply, { sent: clocksAt(member.atMs - LATE_MS) }));
}

test("when the primary's lease is lengthened, promises that were requested for the shorter lease do not extend it", () => {
  const member = awaitingReply();
  const answers = ["db2", "db3"].map((by) => promised(member, { by }));
  lengthen(member);
  for (const answer of answers) give(member, answer);
  expect(openForMs(member)).toBe(LONG_MS - LATE_MS);
});

test("after the lease duration is raised, the primary does not extend its lease while one member's promise dates from before the change", () => {
  const member = awaitingReply();
  give(member, promised(member, { by: "db2" }));
  lengthen(member);
  give(member, promised(member, { by: "db3" }));
  expect(openForMs(member)).toBe(LONG_MS - LATE_MS);
});

test("when the primary's lease is lengthened, new promises from all members extend it by the new length", () => {
  const member = awaitingReply();
  lengthen(member);
  for (const by of ["db2", "db3"]) give(member, promised(member, { by }));
  expect(openForMs(member)).toBe(LONG_MS);
});
