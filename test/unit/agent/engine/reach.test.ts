/** Why another member's server was not reached. Spec: REACH-1 */
import dns from "node:dns";
import { expect, onTestFinished, test } from "vitest";
import { tryConnection } from "../../../../agent/engine/reach.ts";
import { fixedPorts } from "../../../support/harness/ports.ts";

test("a connection to a closed port is reported as unreached, not as a failed name lookup", async () => {
  const [port = 0] = await fixedPorts(1);
  for (const host of ["127.0.0.1", "localhost"]) expect(await tryConnection({ host, port })).toBe("unreached");
});

test.each<[string, (callback: (error: Error) => void) => void]>([
  ["fails", (callback) => setImmediate(callback, new Error("EAI_AGAIN"))],
  ["is silent", () => {}],
])("a name service that %s is reported as the cause of a failed connection", async (_, answer) => {
  const { lookup } = dns;
  onTestFinished(() => void Object.assign(dns, { lookup }));
  Object.assign(dns, { lookup: (...args: [string, object, (error: Error) => void]) => answer(args[2]) });
  expect(await tryConnection({ host: "localhost", port: 1 })).toBe("unresolved");
});
