/** How often a standby asks the active coordinator for its state. */
import { expect, test } from "vitest";
import { exchange } from "../../../cli/copies/exchange.ts";

/** Returns the requests for copies in one exchange, at a standby that keeps this cursor of the copy `newest`. */
async function listRequests(kept: string): Promise<string[]> {
  const requests: string[] = [];
  const sides = { own: { role: "superseded", cursor: "" }, other: { role: "deciding", cursor: "" } };
  const own = { putPair: () => sides.own, putCopy: () => ({ cursor: kept }) };
  const other = {
    putPair: () => sides.other,
    getCopy: (_: string, since: string, waitMs: number) => {
      requests.push(`since '${since}' within ${waitMs}`);
      return { cursor: "newest" };
    },
  };
  await exchange({ own, other } as never, { name: "alpha", pair: {} as never, sides: sides as never, waitMs: 3_000 });
  return requests;
}

test("a standby coordinator that already has the newest state lets its next request wait for a change, even if it stores only full copies", async () => {
  expect(await listRequests("")).toEqual(["since '' within 3000", "since 'newest' within 3000"]);
  expect(await listRequests("newest")).toEqual(["since '' within 3000"]);
});
