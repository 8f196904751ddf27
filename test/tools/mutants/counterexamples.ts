/** Each of these faults takes back the fix for a counterexample of the models, which its world plays in the simulator. */
import type { Fault } from "./fault.ts";

const OLD_ROUTES = "shared/core/cluster/failover/old-routes.ts";
const REPLY = "shared/core/cluster/reply/reply.ts";

export const COUNTEREXAMPLE_FAULTS: readonly Fault[] = [
  {
    id: "takeover-ignores-primarys-list",
    rule: "ONE-3",
    what: "a takeover does not wait for a member that only the primary still lists",
    file: "shared/core/cluster/coordinators/installation.ts",
    search: "...electorate.members, ...primarysList]",
    replace: "...electorate.members]",
    world: "model-removed-member",
  },
  {
    id: "restored-electorate-trusted",
    rule: "ALONE-6",
    what: "a coordinator that takes over again elects by its own list, which the primary has not confirmed",
    file: "shared/core/cluster/failover/restored-coordinator.ts",
    search: "...(primary !== null && { unconfirmed: electorate.members }),",
    replace: "",
    world: "model-same-version",
  },
  {
    id: "late-poll-drops-sets",
    rule: "SYNC-1",
    what: "a poll from before a promotion shows that the epoch never opened",
    file: "shared/core/cluster/durability/sync-sets.ts",
    search: "(parseNonceCounter(ctx.live, host.poll.nonce) ?? -1) <= ctx.live.endNonce",
    replace: "host.handledAt < ctx.live.phaseAt",
    world: "model-poll-before-promotion",
  },
  {
    id: "proof-counted-from-arrival",
    rule: "DOOR-1",
    what: "a poll that arrives late prolongs the connectors' proofs",
    file: REPLY,
    search: "Math.min(leaseAt, host.sentAt)",
    replace: "leaseAt",
    world: "model-poll-after-takeover",
  },
  {
    id: "proof-from-first-poll",
    rule: "DOOR-1",
    what: "a restarted coordinator gives proofs for a poll of any age",
    file: REPLY,
    search: "if (host.sentAt === 0) return null;",
    replace: "",
    world: "model-poll-after-restart",
  },
  {
    id: "closed-route-ends-sessions",
    rule: "READ-5",
    what: "a connector that admits no new session counts as one without sessions",
    file: OLD_ROUTES,
    search: "confirmed.at > admission.at && hasNoSession",
    replace: "confirmed.at > admission.at",
    world: "model-session-stays",
  },
  {
    id: "restarting-server-without-sessions",
    rule: "READ-5",
    what: "a server that its agent is about to start counts as one without sessions",
    file: OLD_ROUTES,
    search: "const hasNoSession = staysStopped(state, member)",
    replace: "const hasNoSession = isStopped(state, member)",
    world: "model-restart-after-report",
  },
  {
    id: "old-primary-started-in-election",
    rule: "READ-5",
    what: "a former primary is started once its successor has died",
    file: OLD_ROUTES,
    search: "ctx.lease?.member !== name && mustWaitForConnectors",
    replace: 'ctx.durable.phase.kind === "reigning" && ctx.lease?.member !== name && mustWaitForConnectors',
    world: "model-successor-dies",
  },
  {
    id: "stopped-by-old-poll",
    rule: "READ-5",
    what: "a poll from before a start shows that the server is stopped",
    file: OLD_ROUTES,
    search: " && poll.version >= Number.parseInt(command.id, 10)",
    replace: "",
    world: "model-poll-before-start",
  },
];
