import { POSTGRES } from "../../support/harness/database.ts";
import { testCases } from "./cases.ts";

testCases(POSTGRES, [
  "typed/sigterm/replica",
  "typed/read-only/primary",
  "typed/no-hot-standby/primary",
  "typed/reset-wal/primary",
  "typed/remove-databases/replica",
  "typed/empty-data-directory/primary",
  "repair/follow/torn-last-record",
  "repair/rewind/killed",
  "repair/rewind/source-lost",
  "repair/rewind/read-only-files-and-links",
  "repair/rewind/wal-gone",
  "repair/rewind/wal-only-in-archive",
  "repair/clone/killed",
  "repair/clone/unreadable-file",
  "repair/archive/late-segment-of-old-primary",
  "repair/archive/timeline-of-promoted-replica",
  "report/commits-off",
  "report/commits-local",
  "report/coordinator-away",
  "outage/paused-replica/primary-crashes",
  "outage/replica-without-databases/primary-crashes",
  "outage/replica-then-primary-lost",
  "outage/primary-lost-without-coordinator",
]);
