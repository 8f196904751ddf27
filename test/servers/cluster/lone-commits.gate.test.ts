/** lone-commits.shard.test.ts has the other engines and cases. Spec: SYNC-15 */
import { test } from "vitest";
import { POSTGRES } from "../../support/harness/database.ts";
import { expectOldPrimaryToResume } from "./lone-commits.ts";

test("a pair whose replica lacks commits waits for the old primary's host, and loses nothing", () =>
  expectOldPrimaryToResume(POSTGRES));
