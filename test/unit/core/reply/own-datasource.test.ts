/** What a reply says of the member that polls, for the load balancers that ask its agent. */
import { expect, test } from "vitest";
import type { OwnDatasource } from "#shared/domain/messages.ts";
import { MEMBERS, poll, releasedPatch, ROUTER, runningCluster, type Cluster } from "../builders.ts";
import { live } from "../living.ts";
import { round, synchronous } from "../synchronous.ts";

function sent(cluster: Cluster, host: string): OwnDatasource | null | undefined {
  const { answer } = poll(cluster, host);
  return answer.kind === "reply" ? answer.reply.datasource : null;
}

// Spec: CHECK-2
test("a reply contains the member's own state and the primary's log position", () => {
  const cluster = runningCluster();
  live(cluster, 2_000);
  const end = sent(cluster, "db1")?.primaryEnd;
  expect(end).toMatch(/^0\/\w+$/);
  expect(sent(cluster, "db1")).toEqual({ state: "online", isReadable: false, isSync: false, primaryEnd: end });
  expect(sent(cluster, "db2")).toEqual({ state: "online", isReadable: true, isSync: false, primaryEnd: end });
  poll(cluster, "db1", releasedPatch(1));
  expect(sent(cluster, "db2")).toMatchObject({ state: "online", primaryEnd: null });
});

test("the reply to a poll tells a member whether it is a synchronous replica", () => {
  const cluster = synchronous();
  round(cluster);
  expect(MEMBERS.map((name) => sent(cluster, name)?.isSync)).toEqual([false, true, true, true]);
});

test("a host without a server is sent no datasource state", () => {
  const cluster = runningCluster();
  live(cluster, 2_000);
  expect(sent(cluster, ROUTER)).toBeUndefined();
});
