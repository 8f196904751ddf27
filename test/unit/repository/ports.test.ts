/** The ports that tests give to their servers. */
import { expect, test } from "vitest";
import { LOWEST_PORT } from "../../support/harness/ports.ts";

/** Opens no connection: `fetch` refuses a port before it calls the dispatcher. */
async function isBlocked(port: number): Promise<boolean> {
  let isDispatched = false;
  const dispatch = () => {
    isDispatched = true;
    throw new Error("not sent");
  };
  await fetch(`http://127.0.0.1:${port}/`, { dispatcher: { dispatch } } as unknown as RequestInit).catch(() => {});
  return !isDispatched;
}

test("Node's fetch blocks none of the ports that a test server can be given", { timeout: 120_000 }, async () => {
  expect(await isBlocked(10_080)).toBe(true);
  const blocked = [];
  for (let port = LOWEST_PORT; port <= 65_535; port += 1) if (await isBlocked(port)) blocked.push(port);
  expect(blocked).toEqual([]);
});
