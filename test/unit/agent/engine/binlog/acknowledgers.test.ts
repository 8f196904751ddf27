/** The accounts with which replicas acknowledge commits. */
import { expect, test } from "vitest";
import {
  acknowledgerAccountName,
  findCommonAccount,
} from "../../../../../agent/engine/binlog/replication/acknowledgers.ts";
import { isLoginRefused } from "../../../../../agent/engine/binlog/replication/login.ts";

test("a member's personal replication account is resolved to the shared replication account, and any other account to itself", () => {
  const accounts = ["other", "repl.icator", acknowledgerAccountName("repl.icator", "db1.example.com"), "repl.icator"];
  expect(findCommonAccount("repl.icator.db1.example.com", accounts)).toBe("repl.icator");
  for (const account of ["other", "repl.icator", "replicator", ""])
    expect(findCommonAccount(account, accounts)).toBe(account);
});

test("an account name that is too long is shortened, and stays distinct from similar names", () => {
  const names = ["west", "east"].map((site) =>
    acknowledgerAccountName("replicator", `db3.datacenter.example.com.${site}`, 32),
  );
  expect(names.map((name) => [name.length, findCommonAccount(name, ["replicator"])])).toEqual([
    [32, "replicator"],
    [32, "replicator"],
  ]);
  expect(new Set(names).size).toBe(2);
});

// MySQL 8.4 gives one of these at random for an account that was dropped.
test.each([1_045, 1_524])("the replica error %i counts as a refused login", (errno) => {
  expect(isLoginRefused({ Last_IO_Errno: errno })).toBe(true);
});
