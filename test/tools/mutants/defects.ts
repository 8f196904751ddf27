/** The planted faults in the use of members' known defects. */
import type { Fault } from "./fault.ts";

const CLUSTER = "shared/core/cluster";
const tests = ["test/unit/core/defects.test.ts"];

export const DEFECT_FAULTS: readonly Fault[] = [
  {
    id: "expired-certificate-is-slight",
    rule: "DEFECT-1",
    what: "an expired certificate counts like one that expires soon",
    file: `${CLUSTER}/defects/defects.ts`,
    search: '["refuses-logins", "has an expired certificate"]',
    replace: "REPORTED.get(code)",
    tests,
  },
  {
    id: "grave-defects-elected",
    rule: "DEFECT-2",
    what: "a member with a grave defect is elected before a sound equal",
    file: `${CLUSTER}/failover/candidates.ts`,
    search: 'byDefects("grave"),',
    replace: "",
    tests,
  },
  {
    id: "unpromotable-log-ignored",
    rule: "DEFECT-6",
    what: "a member that cannot be promoted is passed over, although it alone may have an acknowledged commit",
    file: `${CLUSTER}/failover/unpromotable.ts`,
    search: "isProtected(state) && missingQuorums(state, ableNames).length === 0",
    replace: "isProtected(state)",
    tests: ["test/unit/core/failover/unpromotable.test.ts"],
  },
  {
    id: "long-promise-understated",
    rule: "PROBLEM-7",
    what: "ls announces only the part of a long promise that the coordinator counts at a time",
    file: `${CLUSTER}/problems/awaited.ts`,
    search: "Math.max(until, ...running.map(({ endsAt }) => endsAt))",
    replace: "until",
    tests: ["test/unit/core/awaited.test.ts"],
  },
  {
    id: "defect-outranks-log",
    rule: "DEFECT-2",
    what: "a sound member is elected although one with a defect has more log",
    file: `${CLUSTER}/failover/candidates.ts`,
    search: "candidates.every((other) => coversPosition(candidate.position, other.position)),",
    replace:
      "candidates.every((other) => other.defects?.length || coversPosition(candidate.position, other.position)),",
    tests,
  },
  {
    id: "switch-ignores-defects",
    rule: "DEFECT-3",
    what: "a switch to a member with a defect needs no force",
    file: `${CLUSTER}/operations/alike-target.ts`,
    search: "blockers.length === 0 || plan.isForced",
    replace: "isExplained || blockers.length === 0 || plan.isForced",
    tests,
  },
  {
    id: "switch-outwaits-stopped-replay",
    rule: "DEFECT-3",
    what: "clients are held although the target has stopped applying",
    file: `${CLUSTER}/operations/switchover.ts`,
    search: "isBeforeStop && hasTargetStopped(ctx, plan)",
    replace: "false",
    tests,
  },
  {
    id: "readers-get-wrong-results",
    rule: "DEFECT-4",
    what: "readers are sent to a replica that misses rows",
    file: `${CLUSTER}/reply/orders.ts`,
    search: 'readers === "none"',
    replace: "false",
    world: "defects",
  },
  {
    id: "last-replica-passed-over",
    rule: "DEFECT-4",
    what: "a defect that gives no wrong results takes the last replica from load balancers",
    file: `${CLUSTER}/reply/orders.ts`,
    search: "isFirstChoice(ctx, other)",
    replace: "true",
    tests,
  },
  {
    id: "collation-by-primary",
    rule: "DEFECT-5",
    what: "a collation is compared with the primary's library, and not with the version that built the indexes",
    file: `${CLUSTER}/defects/collations.ts`,
    search: "each.built ?? primaryVersion",
    replace: "primaryVersion ?? each.built",
    tests,
  },
];
