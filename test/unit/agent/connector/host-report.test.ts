/** Spec: PROC-2, PROC-3 */
import { expect, test } from "vitest";
import type { ConnectorReport } from "#shared/domain/messages.ts";
import {
  hostReport,
  NO_TOTALS,
  type ProcessView,
  computeCorrection,
} from "../../../../agent/member/connector/report.ts";

function processWith(more: Partial<ConnectorReport>, isDraining = false): ProcessView {
  const targets = [{ member: "db1", created: 2, active: 1 }];
  const forecast = { keepsSessions: true, wouldCut: [] };
  const report = { pid: 1, state: "on-hold", created: 2, active: 1, targets, forecast, ...more } as const;
  const ports = { port: 1, readOnlyPort: null };
  return {
    isSilent: false,
    openedSeq: 1,
    status: { build: "", seq: 2, isDraining, ports, listenError: null, report, moveTotals: null },
  };
}

const [old, holding] = [processWith({}, true), processWith({})];

test.each([
  ["on-hold", "all processes hold", [old, holding]],
  ["online", "a process has not yet read a route that admits writers", [{ ...holding, openedSeq: 3 }]],
  ["online", "the old process has not read the hold", [processWith({ state: "online" }, true), holding]],
  ["online", "the old process is silent", [{ ...old, isSilent: true }, holding]],
  ["online", "the new process has not reported", [old, { ...holding, status: null }]],
  ["offline", "the process with the ports is silent", [old, { ...holding, isSilent: true }]],
  ["offline", "no process has the ports", [old]],
  [
    "offline",
    "the summed counters would make the poll invalid",
    [old, processWith({ created: Number.MAX_SAFE_INTEGER })],
  ],
])("the host's connector state is %s if %s", (state, _, processes) => {
  expect(hostReport(processes, NO_TOTALS).state).toBe(state);
});

test("the host's session counters do not fall when one of its connector processes exits", () => {
  expect(hostReport([holding], computeCorrection(old.status!, 1))).toMatchObject({
    created: 4,
    active: 1,
    targets: [{ member: "db1", created: 4, active: 1 }],
  });
});

test("when an agent takes over a running connector process, its count of created sessions starts at the number of open sessions", () => {
  const counts = { created: 1, active: 1 };
  expect(hostReport([holding], computeCorrection(holding.status!, -1))).toMatchObject({ ...counts, targets: [counts] });
});

test("a host reports its sessions as prepared for a switch only when every connector process has prepared its own", () => {
  const sessions = { epoch: 1, preparedFor: 7, leaving: 0, parked: 1, moved: 0, cut: [] };
  const reportWith = (other: ProcessView) => hostReport([other, processWith({ sessions })], NO_TOTALS).sessions;
  expect(reportWith(old)?.preparedFor).toBeUndefined();
  expect(reportWith(processWith({ sessions }, true))).toMatchObject({ preparedFor: 7, parked: 2 });
});

test("the connector processes' forecasts of the sessions that a failover would keep and cut are added up", () => {
  const forecast = { keepsSessions: true, wouldCut: [], failover: { kept: 2, cut: [{ reason: "locks", count: 1 }] } };
  const processes = [old, processWith({ forecast }, true), processWith({ forecast })];
  expect(hostReport(processes, NO_TOTALS).forecast?.failover).toEqual({
    kept: 4,
    cut: [{ reason: "locks", count: 2 }],
  });
  expect(hostReport([old, holding], NO_TOTALS).forecast).not.toHaveProperty("failover");
});
