/** A primary that runs and refuses writes is an outage, and no reason for a failover. */
import { expect, test } from "vitest";
import type { ProblemCode } from "#shared/domain/problems/meanings.ts";
import { evaluateReadiness } from "#shared/core/cluster/views/readiness.ts";
import { writeRefusal } from "#shared/core/cluster/defects/refused-writes.ts";
import { UNKNOWN_HEALTH } from "#shared/domain/messages.ts";
import { type Cluster, runningCluster } from "./builders.ts";
import { live, say } from "./living.ts";

function reporting(code: ProblemCode, names: readonly string[]): Cluster {
  const cluster = runningCluster();
  say(cluster, "db1", {
    server: { health: { ...UNKNOWN_HEALTH, troubles: [{ code, detail: "", names: [...names] }] } },
  });
  live(cluster, 30_000);
  return cluster;
}

test.each([
  ["wraparound", ["transaction"], true],
  ["wraparound", ["multixact"], false],
  ["storage-read-only", [], true],
  ["read-only-default", [], false],
  ["offline-mode", [], false],
] as const)(
  "a primary that refuses writes because of %s %s is listed as a critical problem, but is not replaced",
  (code, names, isTotal) => {
    const { state } = reporting(code, names);
    expect(state.durable.phase).toMatchObject({ kind: "reigning", primary: "db1" });
    expect(writeRefusal(state, "db1")).toMatchObject({ code, isTotal });
    expect(evaluateReadiness(state).findings[0]).toMatchObject({ code, severity: "critical" });
  },
);

test.each([
  ["wraparound-near", ["transaction"]],
  ["read-only-default", ["overridden"]],
] as const)("a primary that reports %s %s is listed only as a warning", (code, names) => {
  const { state } = reporting(code, names);
  expect(writeRefusal(state, "db1")).toBeNull();
  const { findings, warnings } = evaluateReadiness(state);
  expect([...findings, ...warnings]).toContainEqual(expect.objectContaining({ code, severity: "warning" }));
});
