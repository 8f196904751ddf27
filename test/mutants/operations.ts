/** The planted faults in how operations end, and in what they say about it. */
import type { Fault } from "./fault.ts";

const SWITCH = "shared/core/cluster/operations/switchover.ts";
const UNDO = "shared/core/cluster/operations/undo-switch.ts";

export const OPERATION_FAULTS: readonly Fault[] = [
  {
    id: "undoing-trusts-old-poll",
    rule: "SWITCH-9",
    what: "a switch is undone by a poll that is older than its `shut`",
    file: SWITCH,
    search: "wasProbedInStep(ctx, primary) && !(primary === plan.primary && mayBeBlocked(ctx, plan));",
    replace: 'ctx.live.hosts[primary]?.poll.server?.door === "open";',
  },
  {
    id: "undoing-without-probe",
    rule: "SWITCH-9",
    what: "a primary is said to serve by a probe from before the switch failed",
    file: UNDO,
    search: "return counter !== null && counter > live.stepNonce;",
    replace: "return counter !== null;",
  },
  {
    id: "old-hold-counts",
    rule: "SWITCH-2",
    what: "a connector counts as holding by a report from before it was told to let clients in",
    file: SWITCH,
    search: 'if (state === "on-hold") return live.hosts[host]?.writersRoute?.hold === false;',
    replace: 'if (state === "on-hold") return live.hosts[host] === undefined;',
  },
  {
    id: "not-accepting-ignored",
    rule: "FENCE-8",
    what: "a primary that answers no new connection stays the primary",
    file: "shared/core/cluster/failover/stalled-commit.ts",
    search: "commitWaitMs ?? 0, acceptWaitMs ?? 0)",
    replace: "commitWaitMs ?? 0)",
    tests: ["test/core/failover/stalled-commit.test.ts"],
  },
  {
    id: "restarted-server-dialled",
    rule: "DOOR-7",
    what: "writers are led to a server that was found down after its agent's last poll",
    file: "agent/connector/route-proof.ts",
    search: "return heardMs <= downMs;",
    replace: "return false;",
    tests: ["test/agent/connector/route-proof.test.ts"],
  },
  {
    id: "restored-fork-stale",
    rule: "ID-9",
    what: "a restored coordinator keeps the position that a primary was elected with as its fork",
    file: "shared/core/cluster/failover/restored-coordinator.ts",
    search: "return seenOpen(reign, isPromoted ? position : null);",
    replace: "return seenOpen(reign, null);",
  },
];
