import { expect, test } from "vitest";
import { POSTGRES } from "../../support/harness/database.ts";
import { Alone, TIMEOUT } from "./cases.ts";

// Spec: ALONE-11
test("a pair accepts writes again after a power cut, while the coordinator is still down", TIMEOUT, async () => {
  const alone = await Alone.start(POSTGRES, 2);
  await alone.cutPower();
  expect(await alone.listLost()).toEqual([]);
});
