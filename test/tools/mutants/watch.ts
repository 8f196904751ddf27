/** The planted faults in watching, and in the adoption. */
import type { Fault } from "./fault.ts";

const WATCH = "shared/core/cluster/watch";
const tests = ["test/unit/core/watch.test.ts"];

export const WATCH_FAULTS: readonly Fault[] = [
  {
    id: "watched-is-bootstrapped",
    rule: "TRIAL-1",
    what: "a watched dataservice is bootstrapped like any other",
    file: "shared/core/cluster/step.ts",
    search: "if (advanceWatch(ctx)) return;",
    replace: "advanceWatch(ctx);",
    world: "watched",
  },
  {
    id: "adopts-by-old-reports",
    rule: "TRIAL-4",
    what: "a dataservice is adopted without a new report of every member",
    file: `${WATCH}/adoption.ts`,
    search: "if (late.length > 0 && !isTimedOut) return;",
    replace: "",
    tests,
  },
  {
    id: "standby-names-end-with-the-primary",
    rule: "FOUND-10",
    what: "a dataservice starts over standby names that only its primary has",
    file: "shared/core/cluster/failover/bootstrap.ts",
    search: "!state.durable.members[name]?.neverPrimary && !findOwnDurability(state, name)",
    replace: "!state.durable.members[name]",
    tests: ["test/unit/core/failover/bootstrap.test.ts"],
  },
  {
    id: "overtaken-adoption-stays",
    rule: "TRIAL-5",
    what: "an adoption is not withdrawn when its primary was demoted",
    file: `${WATCH}/adoption.ts`,
    search: 'if (phase.kind === "reigning") withdrawIfOvertaken(ctx, phase);',
    replace: "",
    tests,
  },
];
