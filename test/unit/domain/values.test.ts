import { expect, test } from "vitest";
import { type Value, VALUE_TYPES, type ValueType } from "#shared/domain/values.ts";

test.each<[ValueType, string, Value | null]>([
  ["duration", "1500", 1_500],
  ["duration", "5s", 5_000],
  ["duration", "1.5 S", 1_500],
  ["duration", "2min", 120_000],
  ["duration", "5_000ms", 5_000],
  ["duration", "0.5", null],
  ["duration", "-1s", null],
  ["duration", "10MB", null],
  ["duration", "5constructor", null],
  ["duration", "999999999999999d", null],
  ["duration", "", null],
  ["size", "10MB", 10_485_760],
  ["size", "10M", 10_485_760],
  ["size", "1.5kib", 1_536],
  ["size", "5s", null],
  ["size", "1.000", null],
  ["size", "10,000", null],
  ["size", "1000.0", 1_000],
  ["duration", "5.000", null],
  ["duration", "3.042 s", 3_042],
  ["duration", "2 hours", 7_200_000],
  ["count", "1.000", null],
  ["count", "3", 3],
  ["count", "3s", null],
  ["boolean", "YES", true],
  ["boolean", " Off ", false],
  ["boolean", "maybe", null],
  ["string", "Anna B", "Anna B"],
  ["list", "a, b,", ["a", "b"]],
  ["list", "", []],
])("the %s '%s' is parsed as %j", (type, text, value) => {
  expect(VALUE_TYPES[type].parse(text)).toEqual(value);
});
