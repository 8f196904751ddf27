/** What a member is told of the log that the others need. */
import { expect, test } from "vitest";
import type { LogNeed } from "#shared/domain/messages.ts";
import { endedPatch, poll, releasedPatch, ROUTER, runningCluster, type Cluster } from "../builders.ts";
import { live } from "../living.ts";

function needsOf(cluster: Cluster, host: string): LogNeed[] | null | undefined {
  const { answer } = poll(cluster, host);
  return answer.kind === "reply" ? answer.reply.logNeeds : null;
}

// Spec: SLOT-1
test("each agent is told which log the other members still need", () => {
  const cluster = runningCluster();
  live(cluster, 2_000);
  const needs = needsOf(cluster, "db1") ?? [];
  expect(needs.map(({ member }) => member)).toEqual(["db2", "db3", "db4"]);
  expect(needs.every(({ from }) => from !== null)).toBe(true);
  expect(needsOf(cluster, "db2")?.map(({ member }) => member)).toEqual(["db1", "db3", "db4"]);
  expect(needsOf(cluster, ROUTER)).toBeUndefined();
});

test("agents are told to keep all log for a replica without a stream, and for every member while there is no primary", () => {
  const cluster = runningCluster();
  live(cluster, 2_000);
  poll(cluster, "db3", endedPatch("db1"));
  expect(needsOf(cluster, "db2")?.find(({ member }) => member === "db3")).toEqual({ member: "db3", from: null });
  poll(cluster, "db1", releasedPatch(1));
  expect(needsOf(cluster, "db2")?.every(({ from }) => from === null)).toBe(true);
});
