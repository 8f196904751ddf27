/** What a member does with the number of a coordinator's installation. */
import { expect, test } from "vitest";
import { buildMemberPoll } from "#shared/core/member/poll.ts";
import { clocksAt } from "../builders.ts";
import { commandOf, give, leaseOf, memberPhases, replyWith, TTL_MS } from "../member-events.ts";

const installation = (number: number, decides = true) => ({ installation: { number, mac: `of ${number}`, decides } });

// Spec: ONE-2
test("an agent that hears from a newer installation of the coordinator stores its number with fsync, and confirms it at once", () => {
  const member = memberPhases["closed-idle"]();
  give(member, replyWith(member, {}));
  const { fsync, effects } = give(member, replyWith(member, installation(7, false)));
  expect({ fsync, effects }).toEqual({ fsync: true, effects: [{ kind: "poll", concernsOthers: expect.any(Boolean) }] });
  const poll = buildMemberPoll(member.state, { seq: 9, clocks: clocksAt(member.atMs), connector: null, peer: null });
  expect(poll.installation).toEqual({ number: 7, mac: "of 7", electorate: member.state.durable.electorate.members });
});

// Spec: ONE-2
test.each([[{}], [installation(6)]])(
  "an agent ignores a reply from an older installation of the coordinator than the one that it knows (%j)",
  (lower) => {
    const member = memberPhases["closed-idle"]();
    give(member, replyWith(member, installation(7)));
    const before = member.state;
    const promote = commandOf(member, "promote");
    give(member, replyWith(member, { ...lower, commands: [promote], lease: leaseOf(promote.epoch) }));
    expect(member.state).toEqual(before);
  },
);

// Spec: ONE-3
test("a primary ignores the policy sent by a coordinator that has not taken over yet, and asks for promises before its lease ends", () => {
  const member = memberPhases.open();
  const { attempted, version } = member.state.durable;
  const lease = { ...leaseOf(attempted), electorateVersion: 9, electorate: ["db1", "db2"] } as ReturnType<
    typeof leaseOf
  >;
  give(member, replyWith(member, { lease }));
  const undecided = {
    ...installation(7, false),
    policy: "maintenance",
    version: version + 9,
    nextPollMs: TTL_MS,
  } as const;
  member.atMs += TTL_MS / 2;
  const { effects } = give(member, replyWith(member, undecided));
  expect(member.state.durable.policy).toBe("automatic");
  expect(effects).toContainEqual(expect.objectContaining({ kind: "ask-promises", of: ["db2"] }));
});
