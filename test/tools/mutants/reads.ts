/** The planted faults in what keeps reads through the writers' port current. */
import type { Fault } from "./fault.ts";

const OLD_ROUTES = "shared/core/cluster/failover/old-routes.ts";
const TESTS = ["test/unit/core/failover/old-routes.test.ts"];

export const READ_FAULTS: readonly Fault[] = [
  {
    id: "revoked-before-proofs-end",
    rule: "READ-4",
    what: "a synchronous primary is replaced while connectors still have proofs",
    file: "shared/core/cluster/durability/sync-sets.ts",
    search: "!haveProofsEnded(ctx, phase.epoch)",
    replace: "false",
    world: "reads-isolated",
  },
  {
    id: "old-primary-started-under-route",
    rule: "READ-5",
    what: "a former primary is started although a connector may still lead to it",
    file: OLD_ROUTES,
    search: "return isStopped(ctx, name) && ctx.lease",
    replace: "return false && ctx.lease",
    world: "reads-synchronous",
  },
  {
    id: "promoted-beside-routed-server",
    rule: "READ-5",
    what: "a successor opens while the old server runs and a connector may lead to it",
    file: OLD_ROUTES,
    search: "return isReleased && !staysStopped",
    replace: "return false && !staysStopped",
    world: "reads-synchronous",
  },
  {
    id: "restarting-server-taken-for-stopped",
    rule: "READ-5",
    what: "a server that its agent is about to start counts as stopped",
    file: OLD_ROUTES,
    search: " || !isLeftStopped(poll.releaseCause)",
    replace: "",
    tests: TESTS,
  },
  {
    id: "agents-routes-ignored",
    rule: "READ-5",
    what: "the routes that the old primary's agent has given do not count",
    file: OLD_ROUTES,
    search: "return isRoutedByAgent &&",
    replace: "return false &&",
    world: "reads-synchronous",
  },
  {
    id: "inherited-routes-ignored",
    rule: "READ-5",
    what: "a restarted coordinator forgets the routes of its predecessor",
    file: OLD_ROUTES,
    search: "{ at: -1, until: totalWaitMs(state) ?? 0 }",
    replace: "{ at: -1, until: 0 }",
    tests: TESTS,
  },
  {
    id: "agent-starts-routed-server",
    rule: "READ-5",
    what: "a restarted agent starts the former primary's server at once",
    file: "shared/core/member/local-start.ts",
    search: "const routesMs = mayHaveRoutes ?",
    replace: "const routesMs = false ?",
    world: "reads-synchronous",
  },
];
