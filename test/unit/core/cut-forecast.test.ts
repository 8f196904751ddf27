/** What the coordinator makes of the sessions that a switch would cut. Spec: KEEP-6 */
import { expect, test } from "vitest";
import { buildStatus } from "#shared/core/cluster/views/status.ts";
import { buildForecastSamples, describeCutForecast, describeFailoverForecast } from "#shared/domain/cut-forecast.ts";
import { MEDIUM_SETTINGS } from "#shared/domain/timing.ts";
import { ask, type Cluster, passWithout, poll, ROUTER, runningCluster } from "./builders.ts";
import { listen, reasonsOf } from "./listening.ts";
import { live, liveUntil, say } from "./living.ts";
import type { CutForecast, WouldCut } from "#shared/domain/messages.ts";

const keeping = (...wouldCut: WouldCut[]): CutForecast => ({ keepsSessions: true, wouldCut });
const NOT_KEEPING = { keepsSessions: false, wouldCut: [{ reason: "not-kept", count: 7 }] };
const statusIn = (cluster: Cluster) => buildStatus(cluster.state, "coordinator");
const routerIn = (cluster: Cluster) => statusIn(cluster).routers.find(({ host }) => host === ROUTER);

function report(cluster: Cluster, host: string, forecast: CutForecast) {
  return poll(cluster, host, { connector: { pid: 7, state: "online", created: 9, active: 9, targets: [], forecast } });
}

test("the number of sessions that a switch would cut is shown, but not stored, logged or listed as a problem", () => {
  const cluster = runningCluster();
  report(cluster, ROUTER, keeping());
  const { durable } = cluster.state;
  const { problems } = statusIn(cluster);
  const step = report(cluster, ROUTER, keeping({ reason: "client-tls", count: 3 }));
  expect(routerIn(cluster)?.wouldCut).toMatchObject([{ count: 3, remedy: expect.stringContaining("client_tls") }]);
  expect(cluster.state.durable).toBe(durable);
  expect(step.events).toEqual([]);
  expect(statusIn(cluster).problems).toEqual(problems);
});

test("the status does not forecast which sessions a switch would cut on a host that has sent no forecast or has gone silent", () => {
  const cluster = runningCluster();
  expect(routerIn(cluster)).not.toHaveProperty("wouldCut");
  report(cluster, ROUTER, keeping({ reason: "client-tls", count: 3 }));
  passWithout(cluster, MEDIUM_SETTINGS.silentMs + 1_000, [ROUTER]);
  expect(routerIn(cluster)).not.toHaveProperty("wouldCut");
});

test("the forecast of cut sessions mentions connectors without keep_sessions only if another connector has that setting", () => {
  const cluster = runningCluster();
  const said = (targets?: string[]) =>
    describeCutForecast(statusIn(cluster).routers, (member) => targets?.includes(member) ?? true);
  report(cluster, "db1", NOT_KEEPING);
  expect(said()).toEqual([]);
  const tls = { reason: "client-tls", count: 1 };
  report(cluster, "db2", keeping(tls, { reason: "newer", count: 1 }));
  report(cluster, ROUTER, keeping({ ...tls, count: 20, target: "db3" }, { ...tls, count: 2 }));
  expect(said().map(({ detail, remedy }) => [detail, remedy !== ""])).toEqual([
    ["A switch would cut 7 sessions through db1: their connector does not have keep_sessions (not-kept).", true],
    ["A switch would cut 3 sessions through app1 (2), db2 (1): their clients use TLS themselves (client-tls).", true],
    ["A switch would cut 1 session through db2: newer.", false],
    [
      "A switch to db3 would cut 20 sessions of readers through app1: their clients use TLS themselves (client-tls).",
      false,
    ],
  ]);
  expect(said(["db2"])).toHaveLength(3);
});

test("the status advises reconnecting once if a switch would cut sessions that were opened before keep_sessions was turned on", () => {
  const cluster = runningCluster();
  report(cluster, "db1", NOT_KEEPING);
  report(cluster, ROUTER, keeping({ reason: "not-kept", count: 3 }));
  expect(describeCutForecast(statusIn(cluster).routers)).toEqual([
    { detail: expect.stringContaining("7 sessions through db1"), remedy: expect.stringContaining("--keep-sessions") },
    {
      detail: expect.stringMatching(/3 sessions through app1: .* old connector/),
      remedy: "Have their applications reconnect once.",
    },
  ]);
});

test("a switch logs how many read-only sessions to the future primary the connectors cut", () => {
  const cluster = runningCluster();
  const readers = (target: string, count: number) => ({ reason: "not-kept", count, target });
  const forecast = { keepsSessions: false, wouldCut: [readers("db2", 2), readers("db3", 5), ...NOT_KEEPING.wouldCut] };
  say(cluster, ROUTER, { connector: { pid: 1, state: "online", created: 14, active: 14, targets: [], forecast } });
  live(cluster, 2_000);
  const told = listen(cluster);
  ask(cluster, { kind: "switch", to: "db2" });
  liveUntil(cluster, () => cluster.state.durable.plan === null);
  expect(reasonsOf(told, "readers-cut")).toMatchObject([{ member: "db2", count: 2 }]);
});

test("the metric of sessions that a switch would cut has one sample for each reason and target", () => {
  expect(buildForecastSamples(NOT_KEEPING)).toEqual([{ labels: { reason: "not-kept" }, value: 7 }]);
  const samples = buildForecastSamples(keeping({ reason: "locks", count: 2, target: "db2" }));
  expect(samples.filter(({ labels }) => labels.reason === "locks")).toEqual([
    { labels: { reason: "locks", target: "db2" }, value: 2 },
    { labels: { reason: "locks" }, value: 0 },
  ]);
});

test("one line of the forecast says how many sessions a failover would keep, and is omitted if there are no sessions", () => {
  const cluster = runningCluster();
  const said = (mode: string) =>
    describeFailoverForecast({ ...statusIn(cluster), durability: { mode } }).map(({ detail }) => detail);
  report(cluster, "db1", keeping());
  report(cluster, "db2", { ...keeping(), failover: { kept: 0, cut: [] } });
  expect(said("async")).toEqual([]);
  report(cluster, ROUTER, { ...keeping(), failover: { kept: 18, cut: [{ reason: "cursors", count: 2 }] } });
  const line =
    "A failover that loses nothing would keep 18 of 20 sessions through app1, if they are idle. It would cut 2 (cursors: they have open cursors).";
  expect(said("sync")).toEqual([line]);
  expect(said("async")).toEqual([`${line} With asynchronous durability, losing the primary's host cuts them all.`]);
});
