/** The planted faults in the connector's guard against cancelled commits. */
import type { Fault } from "./fault.ts";

const GUARD = "agent/connector/cancel-guard.ts";
const ON_POSTGRES = { rule: "COMMIT-2", tests: ["test/servers/connector/plain-cancels.gate.test.ts"] };

export const CANCEL_FAULTS: readonly Fault[] = [
  {
    id: "cancel-reaches-waiting-commit",
    what: "a cancel is sent to a commit that waits for a replica",
    file: GUARD,
    search: 'activity === "idle" || activity === "waiting" ||',
    replace: 'activity === "idle" ||',
    titles: "20 cancelled commits",
    ...ON_POSTGRES,
  },
  {
    id: "cancelled-response-not-held",
    what: "a response that follows a cancel passes although no replica has its commit",
    file: GUARD,
    search: "if (!state.isReplicated) return false;",
    replace: "",
    titles: "on its way.*db1",
    ...ON_POSTGRES,
  },
  {
    id: "carrier-passes-warning",
    what: "the carrier thread forwards the success that follows the warning of a cancelled wait",
    file: "agent/connector/carrier/thread.ts",
    search: "!mayWarnOfCancel(received, length) &&",
    replace: "",
    titles: "ends with a warning",
    ...ON_POSTGRES,
  },
];
