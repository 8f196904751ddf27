import { MARIADB } from "../../support/harness/mariadb.ts";
import { testCases } from "./cases.ts";

testCases(MARIADB, [
  "typed/empty-data-directory/primary",
  "typed/read-only-on/primary",
  "typed/reset-everything/replica",
  "typed/remove-relay-logs/replica",
  "typed/filter/replica",
  "typed/flush/replica",
  "typed/point-again/replica",
  "repair/reset-log/after-switches",
  "repair/ladder/applier-fails-again",
  "repair/ladder/host-forbids-clones",
  "repair/ladder/last-acknowledger",
  "repair/ladder/acknowledged-relay-log-is-garbage",
  "repair/copy/tool-killed",
  "repair/copy/source-killed",
  "repair/memory-table",
  "report/root-writes-through-switch",
  "outage/stopped-replica/is-rebuilt",
  "outage/stopped-replica/primary-returns",
  "outage/stopped-replica/primary-crashes",
]);
