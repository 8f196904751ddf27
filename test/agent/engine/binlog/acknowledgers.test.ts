/** The accounts with which replicas acknowledge commits. */
import { expect, test } from "vitest";
import { acknowledgerOf, commonAccountOf } from "../../../../agent/engine/binlog/replication/acknowledgers.ts";

test("a member's own account is traced to the common one, and any other is its own", () => {
  const accounts = ["other", "repl.icator", acknowledgerOf("repl.icator", "db1.example.com"), "repl.icator"];
  expect(commonAccountOf("repl.icator.db1.example.com", accounts)).toBe("repl.icator");
  for (const account of ["other", "repl.icator", "replicator", ""])
    expect(commonAccountOf(account, accounts)).toBe(account);
});
