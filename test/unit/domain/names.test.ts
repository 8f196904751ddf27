/** What dataservices and hosts may be called. Spec: HOSTS-2 */
import { expect, test } from "vitest";
import { isProtocol1Name, isValidName } from "#shared/domain/names.ts";

const LONGEST = `db1.${"a".repeat(59)}`;

test.each([
  ["db1", true, true],
  ["db-1-", true, true],
  ["db1.example.com", true, false],
  [LONGEST, true, false],
  [`${LONGEST}a`, false, false],
  ["a".repeat(33), true, false],
  ["DB1", false, false],
  ["1db", false, false],
  ["db1.", false, false],
  [".db1", false, false],
  ["db1..example", false, false],
  ["db_1", false, false],
  ["", false, false],
])(
  "'%s' is correctly accepted or refused as a name, by the current rules and by those of protocol version 1",
  (name, isValid, isFirst) => {
    expect([isValidName(name), isValid && isProtocol1Name(name)]).toEqual([isValid, isFirst]);
  },
);
