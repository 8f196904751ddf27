/** Servers spell their switches differently, by version and by statement. */
import { expect, test } from "vitest";
import { hasValue, isEnabled } from "../../../../../agent/engine/binlog/connection/connection.ts";

test.each([1, "1", "ON", "NO_LOCK", "NO_LOCK_NO_ADMIN"])("the server value %j is read as on", (value) => {
  expect(isEnabled(value)).toBe(true);
});

test.each([0, "0", "OFF", "off", "", null, undefined])("the server value %j is read as off", (value) => {
  expect(isEnabled(value)).toBe(false);
});

test.each([
  ["ON", "1", true],
  ["OFF", "0", true],
  ["OFF", "1", false],
  ["OFF", "OFF", true],
  [1, "1", true],
  ["2", "1", false],
])(
  "whether a server variable with the value %j counts as having the wanted value %s is %s",
  (value, wanted, isSame) => {
    expect(hasValue(value, wanted)).toBe(isSame);
  },
);
