/** What dataservices and hosts may be called. Spec: HOSTS-2 */
import { expect, test } from "vitest";
import { isValidName } from "#shared/domain/names.ts";

const LONGEST = `db1.${"a".repeat(59)}`;

test.each([
  ["db1", true],
  ["db-1-", true],
  ["db1.example.com", true],
  [LONGEST, true],
  [`${LONGEST}a`, false],
  ["a".repeat(33), true],
  ["DB1", false],
  ["1db", false],
  ["db1.", false],
  [".db1", false],
  ["db1..example", false],
  ["db_1", false],
  ["", false],
])("'%s' is correctly accepted or refused as a name", (name, isValid) => {
  expect(isValidName(name)).toBe(isValid);
});
