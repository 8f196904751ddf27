/** What `ls` and `validate` show at each of two coordinators. */
import { expect, test } from "vitest";
import { toStandbyCopy } from "#shared/core/cluster/coordinators/standby.ts";
import { evaluateReadiness } from "#shared/core/cluster/views/readiness.ts";
import { newLiveState } from "#shared/core/cluster/state/state.ts";
import { buildStatus } from "#shared/core/cluster/views/status.ts";
import { mirrorPair, type StandbyPair } from "#shared/domain/standby.ts";
import { zStatus } from "#shared/protocol/api.ts";
import { STANDBY_CHECK } from "#shared/protocol/readiness.ts";
import { PLAIN_LS, renderLs } from "../../../cli/render/ls.ts";
import { renderReadiness } from "../../../cli/render/problems.ts";
import { type Cluster, pass, poll, REPLICAS, ROUTER, runningCluster, send } from "../core/builders.ts";
import { live } from "../core/living.ts";

const at = (host: string) => ({ url: `https://${host}`, ca: null });
const PAIR: StandbyPair = { id: 7, own: at("mon1"), other: at("mon2"), isEnded: false };

function paired(): Cluster {
  const first = runningCluster();
  send(first, { kind: "paired", pair: PAIR, other: null });
  live(first, 3_000);
  return first;
}

function standby(): Cluster {
  const { state, atMs, polls } = paired();
  const copy = { ...state, durable: toStandbyCopy(state.durable, "there"), live: newLiveState(1, atMs, 0.5) };
  return { state: copy, atMs: atMs + 60_000, polls };
}

const statusAt = ({ state }: Cluster) => zStatus.parse(buildStatus(state, "coordinator"));
const screenAt = (cluster: Cluster) => renderLs(statusAt(cluster), PLAIN_LS);
const statesAt = (cluster: Cluster) => screenAt(cluster).match(/db\d\(\w+:\w+/g);

test("`ls` on the active coordinator shows its own address and the standby's, but only if it has a standby", () => {
  expect(screenAt(paired())).toContain(":ONLINE]\nDECIDING[https://mon1]\nSTANDBY[https://mon2:MISSING]\n");
  expect(screenAt(runningCluster())).toContain(":ONLINE]\n\nROUTERS");
  expect(screenAt(standby())).toContain(":STANDBY]\n\nROUTERS");
});

test("the status of a standby contains the URL of the other coordinator", () => {
  expect(statusAt(standby()).coordinator.otherUrl).toBe("https://mon1");
  expect(statusAt(paired()).coordinator).not.toHaveProperty("otherUrl");
});

test("`ls` on a standby that waits to take over shows the members that poll it, and the others as UNKNOWN", () => {
  const cluster = standby();
  for (const host of [...REPLICAS, ROUTER]) poll(cluster, host, { unansweredMs: 60_000 });
  expect(statesAt(cluster)).toEqual(["db1(master:UNKNOWN", ...REPLICAS.map((name) => `${name}(slave:ONLINE`)]);
  expect(statusAt(cluster)).toMatchObject({
    datasources: [{ isUnknown: true, writable: false }, ...REPLICAS.map(() => ({ manager: { state: "online" } }))],
    routers: [{ host: ROUTER, state: "online" }],
    problems: [{ code: "standby-waits", remedy: expect.stringContaining("let db1 reach https://mon2") }],
  });
  pass(cluster, 60_000);
  send(cluster, { kind: "tick" });
  expect(screenAt(cluster)).not.toMatch(/ONLINE|FAILED|STOPPED/);
});

test("a removed standby coordinator lists its removal as its only problem, even if an agent still polls it", () => {
  const cluster = standby();
  send(cluster, { kind: "paired", pair: { ...mirrorPair(PAIR), id: 8, isEnded: true }, other: null });
  poll(cluster, "db2");
  expect(statusAt(cluster).problems).toMatchObject([
    { code: "standby-removed", detail: expect.stringContaining("no longer a standby of https://mon1"), commands: [] },
  ]);
});

test("`validate` does not say that the standby coordinator would take over while a host cannot reach that standby", () => {
  const ready = { ...evaluateReadiness(paired().state), findings: [], warnings: [] };
  const warning = {
    member: "db2",
    code: "host-check" as const,
    facts: { requirement: STANDBY_CHECK },
    detail: "refused",
    remedy: "",
  };
  expect(renderReadiness(ready, 80)).toContain("host.\nIf the coordinator fails");
  expect(renderReadiness({ ...ready, warnings: [warning] }, 80)).not.toContain("If the coordinator fails");
});
