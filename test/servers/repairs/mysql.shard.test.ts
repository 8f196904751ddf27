import { MYSQL } from "../../support/harness/mysql.ts";
import { testCases } from "./cases.ts";

testCases(MYSQL, [
  "typed/empty-data-directory/replica",
  "typed/gtid-purged/primary",
  "typed/offline-mode/primary",
  "repair/reset-log/after-switches",
  "repair/relay-log-gone",
  "repair/unreplicated-opening",
  "repair/memory-table",
  "repair/copy/agent-killed",
  "repair/copy/source-killed",
  "outage/stopped-replica/is-rebuilt",
  "outage/stopped-replica/is-repaired-by-hand",
]);
