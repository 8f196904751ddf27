/** The planted faults in the rules that matter most with two members: `degrade`, and the wait for a server with more log. */
import type { Fault } from "./fault.ts";

const MORE_LOG = "shared/core/cluster/failover/more-log.ts";
const DEGRADE = "shared/core/cluster/durability/degrade.ts";
const SYNC = "shared/core/cluster/durability/sync-sets.ts";
const MORE_LOG_TEST = ["test/unit/core/failover/more-log.test.ts"];
const DEGRADE_TEST = ["test/unit/core/durability/degrade.test.ts"];

export const PAIR_FAULTS: readonly Fault[] = [
  {
    id: "first-server-up-wins",
    rule: "CHOOSE-13",
    what: "the first replica that is up is elected while a server with more log is starting",
    file: "shared/core/cluster/failover/election.ts",
    search: "if (suspendForMoreLog(ctx, phase)) return;",
    replace: "",
    tests: MORE_LOG_TEST,
  },
  {
    id: "wait-for-more-log-repeats",
    rule: "CHOOSE-13",
    what: "a server that never comes up is waited for again and again",
    file: "shared/core/cluster/failover/outage.ts",
    search: "return !phase.hasWaited && suspendFor(",
    replace: "return suspendFor(",
    tests: MORE_LOG_TEST,
  },
  {
    id: "updated-primary-not-awaited",
    rule: "CHOOSE-13",
    what: "a primary with more log is not waited for while its package is updated",
    file: MORE_LOG,
    search: "if (server.isDamaged || hasLostLog(state, name)) return false;",
    replace: "if (server.isDamaged || hasLostLog(state, name) || state.live.hosts[name]?.poll.hostOrder) return false;",
    tests: MORE_LOG_TEST,
  },
  {
    id: "end-of-log-forgotten",
    rule: "CHOOSE-13",
    what: "a starting server is waited for although its whole log was read, and a replica has it",
    file: MORE_LOG,
    search: "before?.isRead && !isRead ? before : { server, isRead }",
    replace: "{ server, isRead }",
    tests: MORE_LOG_TEST,
  },
  {
    id: "degrade-without-report",
    rule: "SYNC-13",
    what: "the sync set is lowered by the coordinator's clock, although the wait may have ended",
    file: DEGRADE,
    search: "k === 0 || hosts[primary]?.handledAt !== at ||",
    replace: "k === 0 ||",
    tests: DEGRADE_TEST,
  },
  {
    id: "block-degrades",
    rule: "SYNC-13",
    what: "replicas are taken out of the sync set with block too",
    file: DEGRADE,
    search: 'durable.durability === "sync" && durable.syncPolicy.onLoss === "degrade"',
    replace: 'durable.durability === "sync"',
    tests: DEGRADE_TEST,
  },
  {
    id: "silent-agent-degrades",
    rule: "SYNC-13",
    what: "a replica that acknowledges leaves the sync set because its agent is silent",
    file: SYNC,
    search: "if (desired && newest && !isOverdue && mayKeepProtection(ctx, newest, desired)) return;",
    replace: "",
    tests: DEGRADE_TEST,
  },
  {
    id: "left-behind-stays-electable",
    rule: "SYNC-13",
    what: "a lost replica stays in the electorate while commits continue without it",
    file: "shared/core/cluster/lease/electorate.ts",
    search: " || isLeftBehind(ctx, name);",
    replace: ";",
    tests: DEGRADE_TEST,
  },
  {
    id: "joins-while-catching-up",
    rule: "SYNC-14",
    what: "commits wait for a replica that is still catching up",
    file: DEGRADE,
    search: "return !mayCommitAlone || isCloseBehind(state, name);",
    replace: "return true;",
    tests: DEGRADE_TEST,
  },
];
