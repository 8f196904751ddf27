/** The planted faults in the guards against commits that succeed without a replica's acknowledgement. */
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
  {
    id: "kept-kill-stays-hard",
    rule: "COMMIT-3",
    what: "a kept session's KILL QUERY ends a commit's wait for a replica",
    file: "agent/connector/keep/mysql/kills.ts",
    search: "this.#dialect.isMariadb ? softenKills(head) : null",
    replace: "this.#dialect.isMariadb ? null : softenKills(head)",
    tests: ["test/servers/connector/cancels.gate.test.ts"],
    titles: "goes on waiting",
  },
  {
    id: "carrier-passes-kill",
    rule: "COMMIT-3",
    what: "the carrier thread forwards a KILL QUERY as it is",
    file: "agent/connector/cancel-signs.ts",
    search: " || mayKill(bytes, at + 4, size)",
    replace: "",
    tests: ["test/unit/agent/connector/soft-kills.test.ts"],
  },
  {
    id: "subscription-left-off",
    rule: "WATCH-5",
    what: "the agent does not make a subscription wait in MAINTENANCE",
    file: "agent/engine/postgres/conditions.ts",
    search: "actions.makeWait(listUnsafeSubscriptions(facts)),\n  isRestoredInMaintenance: true,",
    replace: "actions.makeWait(listUnsafeSubscriptions(facts)),",
    tests: ["test/servers/postgres/conditions.shard.test.ts"],
    titles: "subscriptions of every database",
  },
  {
    id: "cancelled-wait-unreported",
    rule: "LOSS-4",
    what: "an incident says that nothing was lost although the successor lacks a cancelled commit",
    file: "worker/incidents/doubts.ts",
    search: "parseLsn(position.lsn) >= parseLsn(cancelledUntil)",
    replace: "parseLsn(cancelledUntil) > 0n",
    tests: ["test/servers/postgres/unreplicated.shard.test.ts"],
    titles: "past the connector",
  },
  {
    id: "replacement-without-tag",
    rule: "HOSTS-3",
    what: "a new host is admitted under the stream name of the old one",
    file: "shared/core/cluster/identity/admission.ts",
    search: "isNewHost && poll.streamTag === undefined",
    replace: "isNewHost && poll.streamTag === null",
    tests: ["test/unit/core/identity/replaced-hosts.test.ts"],
  },
];
