/** The planted faults in what keeps healthy servers up, and in what is done about servers that live and are in trouble. */
import type { Fault } from "./fault.ts";

const MEMBER = "shared/core/member/step.ts";
const OUTAGE = "shared/core/cluster/failover/outage.ts";
const STALLED = "shared/core/cluster/failover/stalled-commit.ts";
const FORMER = "shared/core/cluster/failover/former-primary.ts";
const REJOIN = "shared/core/cluster/operations/rejoin.ts";
const NO_PRIMARY = "shared/core/cluster/failover/no-primary.ts";

export const LIVING_FAULTS: readonly Fault[] = [
  {
    id: "refused-agent-fences",
    rule: "FENCE-2",
    what: "a server that does not answer its agent is taken for dead",
    file: MEMBER,
    search: 'case "stopped":\n    case "starting":\n      return lose(ctx, phase);',
    replace: 'case "stopped":\n    case "starting":\n    case "unresponsive":\n      return lose(ctx, phase);',
    tests: ["test/core/tables/member-table.test.ts"],
  },
  {
    id: "stall-ignored",
    rule: "FENCE-2",
    what: "a primary whose disk hangs reigns for as long as that lasts",
    file: STALLED,
    search: "if (hasLasted(commitWaitMs))",
    replace: "if (hasLasted(0))",
    tests: ["test/core/failover/stalled-commit.test.ts"],
  },
  {
    id: "stall-deposed-for-nobody",
    rule: "FENCE-2",
    what: "a primary whose disk hangs is deposed though nobody can take over",
    file: STALLED,
    search: "&& mayRestartHelp(ctx, primary) ? cause : null;",
    replace: "? cause : null;",
    tests: ["test/core/failover/stalled-commit.test.ts"],
  },
  {
    id: "outage-not-waited",
    rule: "CHOOSE-11",
    what: "after an outage of everybody the first to be back is opened",
    file: OUTAGE,
    search: "if (!wereAllAway(state, ended)) return [];",
    replace: "if (ended.epoch > 0) return [];",
    tests: ["test/core/failover/outage.test.ts"],
  },
  {
    id: "outage-over-in-silence",
    rule: "CHOOSE-11",
    what: "after an outage a pause of the network ends the waiting",
    file: OUTAGE,
    search: 'if (heard.length === 0) return code === "members-awaited";',
    replace: "if (heard.length === 0) return false;",
    tests: ["test/core/failover/outage.test.ts"],
  },
  {
    id: "outage-outlasts-holder",
    rule: "CHOOSE-11",
    what: "after an outage the last primary is back, and others are waited for all the same",
    file: OUTAGE,
    search: "if (eligible.includes(ended.deposed)) return [];",
    replace: "",
    tests: ["test/core/failover/outage.test.ts"],
  },
  {
    id: "outage-without-end",
    rule: "CHOOSE-11",
    what: "a member that never boots again is waited for until a person speaks",
    file: NO_PRIMARY,
    search: "return isInTime && membersAwaited(ctx, phase).length > 0;",
    replace: "return (isInTime || phase.epoch > 0) && membersAwaited(ctx, phase).length > 0;",
    tests: ["test/core/failover/outage.test.ts"],
  },
  {
    id: "loss-found-for-ever",
    rule: "CHOOSE-6",
    what: "a vacancy for a loss beyond the limit continues when somebody is back who lacks nothing",
    file: NO_PRIMARY,
    search: "return isLossBeyondLimit(ctx, phase);",
    replace: "return true;",
    tests: ["test/core/failover/limits.test.ts"],
  },
  {
    id: "padding-is-loss",
    rule: "CHOOSE-6",
    what: "the rest of a log file that holds no records is counted as loss",
    file: "shared/core/cluster/failover/loss.ts",
    search: "Math.min(paddingBytes, lackingUpTo(",
    replace: "Math.min(0, paddingBytes, lackingUpTo(",
    tests: ["test/core/failover/limits.test.ts"],
  },
  {
    id: "crashed-returns-unasked",
    rule: "STATE-4",
    what: "a primary that crashed is a replica again as soon as somebody has taken over",
    file: FORMER,
    search: "if (!mayReturnByItself(ctx, name)) {",
    replace: 'if (name === "") {',
    tests: ["test/core/failover/former-primary.test.ts"],
  },
  {
    id: "rejoins-unasked",
    rule: "STATE-4",
    what: "members are recovered without an operator where nobody has allowed that",
    file: REJOIN,
    search: 'if (!(autoRejoin || autoRebuild) || policy !== "automatic"',
    replace: 'if (policy !== "automatic"',
    tests: ["test/core/failover/former-primary.test.ts"],
  },
  {
    id: "rejoins-with-writes-of-its-own",
    rule: "STATE-4",
    what: "a member that holds what the primary lacks is recovered without an operator",
    file: REJOIN,
    search: "return (isUnread(ctx, name) || canFollow) && !hasLostLog(ctx, name);",
    replace: "return true;",
    tests: ["test/core/failover/former-primary.test.ts"],
  },
];
