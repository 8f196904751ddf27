/** How long the counts of sessions are reported. Spec: SWITCH-13 */
import { expect, test, vi } from "vitest";
import { ClientWatch } from "../../../../agent/engine/client-watch.ts";
import { OriginWatch } from "../../../../agent/member/connector/origin.ts";

const clock = vi.hoisted(() => ({ ms: 0 }));
vi.mock(import("../../../../agent/os/awake-clock.ts"), async (original) => ({
  ...(await original()),
  awakeMs: () => clock.ms,
}));

const group = (address: string) => ({ address, users: "app", count: 2, lasting: 1 });

test("the agent reports a client on the Unix socket for a minute after last seeing it, but a TCP client only until it next counts clients", async () => {
  const watch = new ClientWatch();
  const countAfter = async (ms: number, query: Parameters<ClientWatch["update"]>[0]) => {
    clock.ms += ms;
    await watch.update(query);
    return watch.groups;
  };
  const both = [group(""), group("10.0.0.5")];
  expect(await countAfter(5_000, async () => both)).toEqual(both);
  expect(await countAfter(4_000, async () => [])).toEqual(both);
  expect(await countAfter(1_000, () => Promise.reject(new Error("lost")))).toEqual([group("")]);
  expect(await countAfter(55_000, async () => [group("10.0.0.5")])).toEqual([group("10.0.0.5")]);
  clock.ms += 10_000;
  expect(watch.groups).toEqual([]);
});

test("a connector's peak session count is reported for at least 40 s", () => {
  const watch = new OriginWatch();
  const peakAfter = (ms: number, active: number) => {
    clock.ms += ms;
    return watch.record({ targets: [{ member: "db1", created: 9, active }] }).peak;
  };
  expect([peakAfter(39_000, 9), peakAfter(1_000, 1), peakAfter(39_000, 1), peakAfter(1_000, 1)]).toEqual([9, 9, 9, 1]);
});
