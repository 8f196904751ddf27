/** The planted faults in operators' commands that copy, restart and upgrade servers. */
import type { Fault } from "./fault.ts";

const PROVISION = "shared/core/cluster/requests/provision-command.ts";
const RECOVERY = "shared/core/cluster/operations/recovery.ts";
const tests = ["test/unit/core/requests/renewal.gate.test.ts"];

export const RENEWAL_FAULTS: readonly Fault[] = [
  {
    id: "busiest-copied",
    rule: "PROVISION-1",
    what: "the replica with the most clients is copied",
    file: PROVISION,
    search: "countSessions(ctx, a) - countSessions(ctx, b)",
    replace: "countSessions(ctx, b) - countSessions(ctx, a)",
    tests,
  },
  {
    id: "growing-copy-given-up",
    rule: "PROVISION-2",
    what: "a copy that grows is given up when the time limit of one step is over",
    file: RECOVERY,
    search: "if (progressMark > ctx.live.progressMark) ctx.live",
    replace: "if (progressMark < 0) ctx.live",
    tests,
  },
  {
    id: "restart-rebuilds",
    rule: "RESTART-1",
    what: "a restart continues to a rebuild where the server cannot follow",
    file: RECOVERY,
    search: "  if (plan.restart) return failMember(ctx, plan, CANNOT_FOLLOW);\n",
    replace: "",
    tests,
  },
  {
    id: "rolls-on",
    rule: "RESTART-2",
    what: "a rolling restart continues after a server that did not come back",
    file: RECOVERY,
    search: "const waiting = plan.restart ? [] : plan.waiting;",
    replace: "const { waiting } = plan;",
    tests,
  },
  {
    id: "cancelled-copy-goes-on",
    rule: "CANCEL-1",
    what: "a copy continues after its operation was cancelled",
    file: RECOVERY,
    search: "if (isCopying || isRestarting) return setStep",
    replace: 'if ((isCopying && kind !== "provisioning") || isRestarting) return setStep',
    tests,
  },
  {
    id: "earlier-restart-not-awaited",
    rule: "CANCEL-1",
    what: "a recovery counts as cancelled while the restart of an earlier operation runs",
    file: RECOVERY,
    search: " || mayBeRestarting(ctx, plan.member)",
    replace: "",
    tests,
  },
  {
    id: "second-copy-begun",
    rule: "CANCEL-1",
    what: "a recovery begins a copy beside the one that an interrupted recovery has left",
    file: RECOVERY,
    search: "  if (findRunningCopy(ctx, name)) return;\n",
    replace: "",
    tests,
  },
  {
    id: "silences-excuse-a-replica",
    rule: "STATE-3",
    what: "a replica's standstill is counted again after each silence of the primary's agent",
    file: "shared/core/cluster/replication.ts",
    search: "{ ...known, at, since: at }",
    replace: "{ ...known, at, since: at, stillMs: 0, streamlessMs: 0 }",
    tests: ["test/unit/core/replication.test.ts"],
  },
  {
    id: "refusals-excuse-a-replica",
    rule: "STATE-3",
    what: "a replica may receive nothing for as long as the primary refuses its own agent",
    file: "shared/core/cluster/replication.ts",
    search: "const isRefusing = isPrimaryRefusing(ctx);",
    replace: "const isRefusing = false;",
    tests: ["test/unit/core/replication.test.ts"],
  },
  {
    id: "old-cluster-stays",
    rule: "UPGRADE-1",
    what: "after an upgrade the other members' old servers still belong to the dataservice",
    file: "shared/core/cluster/identity/system.ts",
    search: "for (const name of Object.keys(ctx.durable.members)) {",
    replace: "for (const name of Object.keys(ctx.durable.members).slice(0, 1)) {",
    tests,
  },
];
