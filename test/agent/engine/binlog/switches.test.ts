/** Servers spell their switches differently, by version and by statement. */
import { expect, test } from "vitest";
import { hasValue, isEnabled } from "../../../../agent/engine/binlog/connection/connection.ts";
import { checkVersion } from "../../../../agent/engine/mariadb/check.ts";

test.each([1, "1", "ON", "NO_LOCK", "NO_LOCK_NO_ADMIN"])("%j is on", (value) => {
  expect(isEnabled(value)).toBe(true);
});

test.each([0, "0", "OFF", "off", "", null, undefined])("%j is off", (value) => {
  expect(isEnabled(value)).toBe(false);
});

test.each([
  ["ON", "1", true],
  ["OFF", "0", true],
  ["OFF", "1", false],
  ["OFF", "OFF", true],
  [1, "1", true],
  ["2", "1", false],
])("%j has the value %s: %s", (value, wanted, isSame) => {
  expect(hasValue(value, wanted)).toBe(isSame);
});

test.each([
  ["10.6.18-MariaDB", false],
  ["10.11.14-MariaDB-0+deb12u2-log", true],
  ["11.4.5-MariaDB", false],
  ["11.8.9-MariaDB-0+deb13u1 from Debian-log", true],
  ["12.0.2-MariaDB", false],
  ["8.4.2", false],
])("only a MariaDB that was tried passes the check: %s, %s", (version, ok) => {
  expect(checkVersion(version).level).toBe(ok ? "ok" : "fail");
});
