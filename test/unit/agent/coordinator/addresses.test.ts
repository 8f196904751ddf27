/** Spec: STANDBY-4 */
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { Addresses } from "../../../../agent/member/coordinator/addresses.ts";

const [MON1, MON2] = [
  { url: "https://mon1", ca: "named" },
  { url: "https://mon2", ca: "named" },
] as const;

function host() {
  const directory = mkdtempSync(join(tmpdir(), "interrex-addresses-"));
  onTestFinished(() => rmSync(directory, { recursive: true, force: true }));
  const complaints: string[] = [];
  const start = (coordinator = "https://mon1/") =>
    new Addresses({ coordinator, ca: "configured", state_directory: directory }, (text) => complaints.push(text));
  return { directory, complaints, start };
}

test("after a restart the agent polls the coordinator that replied last, unless the configured address has changed", () => {
  const { start } = host();
  start().learn(MON2, { id: 3, addresses: [MON2, MON1] });
  expect([start().id, start().all]).toEqual([3, [MON2, { ...MON1, ca: "configured" }]]);
  expect(start("https://mon3").all).toEqual([{ url: "https://mon3", ca: "configured" }]);
});

test("when the agent is redirected to another coordinator, it does not store that address, and ignores a redirect from https to http", () => {
  const { start } = host();
  const [addresses, plain] = [start(), { url: "http://mon3", ca: null }];
  addresses.learn(MON1, { id: 3, addresses: [MON1, plain] });
  addresses.refer(MON2);
  addresses.refer(plain);
  expect([addresses.id, addresses.all.map(({ url }) => url)]).toEqual([undefined, [MON1.url, MON2.url]]);
  expect(start().all).toHaveLength(1);
});

test("the agent ignores a damaged file of coordinator addresses, and still uses new addresses when it cannot store them", () => {
  const { directory, complaints, start } = host();
  writeFileSync(join(directory, "coordinators.json"), "{");
  const addresses = start();
  rmSync(directory, { recursive: true });
  addresses.learn(MON1, { id: 3, addresses: [MON1, MON2] });
  expect([addresses.id, addresses.all.length]).toEqual([undefined, 2]);
  expect(complaints).toEqual([expect.stringContaining("cannot be read"), expect.stringContaining("cannot be written")]);
});
