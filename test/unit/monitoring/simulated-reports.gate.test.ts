/**
 * Runs the recorder of incidents and the status page's headline beside a simulated pair, and compares what they say
 * with what its clients experience. Spec: INCIDENT-1
 */
import { describe, expect, test } from "vitest";
import type { ClusterState } from "#shared/core/cluster/state/state.ts";
import { buildStatus } from "#shared/core/cluster/views/status.ts";
import { DEFAULT_SETTINGS } from "#shared/domain/settings.ts";
import type { IncidentRecord, Span } from "../../../worker/incidents/record.ts";
import { IncidentRecorder } from "../../../worker/incidents/recorder.ts";
import { describeResolution, listIncidents } from "../../../worker/incidents/report.ts";
import type { IncidentTable } from "../../../worker/incidents/table.ts";
import { computeWriteVerdict } from "../../../worker/web/verdict.ts";
import { REAL_MACHINES } from "../../sim/simulator/machines.ts";
import { buildLastingState } from "../../sim/simulator/request-rates.ts";
import { runSeed } from "../../sim/simulator/run.ts";
import type { Scenario } from "../../sim/simulator/scenario.ts";
import type { Script } from "../../sim/simulator/script.ts";

const SAMPLE_MS = 250;
const TOLERANCE_MS = 2_000;
const WATCH_MS = 120_000;

type Deed = (script: Script) => void;

const FAULTS: Record<string, Deed> = {
  nothing: () => {},
  "the primary's server dies": (script) => script.host("db1").server.kill(),
  "the primary's host is lost": (script) => script.host("db1").powerOff(45_000),
  "the primary's host reboots": (script) => script.host("db1").powerOff(4_000),
  "the primary's host is paused": (script) => script.host("db1").sleep(14_000),
  "the replica's server dies": (script) => script.host("db2").server.kill(),
  "the replica's host is lost": (script) => script.host("db2").powerOff(45_000),
  "the replica's host is paused": (script) => script.host("db2").sleep(14_000),
  "the replica's disk hangs": (script) => script.host("db2").server.setDiskStuck(true),
  "the replica does not reach the primary": (script) => script.block(["db1", "db2"], ["db1", "db2"]),
  "both hosts lose their power": (script) => script.ports.hosts.forEach((host) => host.powerOff(43_000)),
};

const COORDINATORS: Record<string, Deed> = {
  stays: () => {},
  "is evicted": (script) => script.restartCoordinator(),
  "is down": ({ coordinator }) => coordinator.crash(40_000),
  "answers with errors": ({ coordinator, ports }) => void (coordinator.failsUntilMs = ports.world.nowMs + 8_000),
  "returns by a takeover": ({ coordinator, ports }) => {
    coordinator.crash(40_000);
    ports.world.after(40_001, () => coordinator.command({ kind: "coordinator-takeover", random: 0.5 }));
  },
};

/** In these the fault is over before the coordinator is heard again, so only the primary's agent can tell of it. Spec: ALONE-14 */
const LONG_OUTAGES: Record<string, Deed> = {
  "is down": ({ coordinator }) => coordinator.crash(90_000),
  "is not heard": ({ ports }) => ports.hosts.forEach(({ name }) => ports.network.block("coordinator", name, 90_000)),
};
const RESTARTS: Record<string, Deed> = {
  "the primary's server dies twice": (script) => {
    script.host("db1").server.kill();
    script.ports.world.after(45_000, () => script.host("db1").server.kill());
  },
  "the replica's server dies": (script) => script.host("db2").server.kill(),
  "the primary's host reboots": (script) => script.host("db1").powerOff(4_000),
  "both hosts lose their power": (script) => script.ports.hosts.forEach((host) => host.powerOff(20_000)),
  "the primary's server dies again as the outage ends": (script) => {
    script.host("db1").server.kill();
    script.ports.world.after(80_000, () => script.host("db1").server.kill());
  },
};

function createTable(): IncidentTable {
  const [records, gaps] = [new Map<number, IncidentRecord>(), [] as Span[]];
  const table: Pick<IncidentTable, keyof IncidentTable> = {
    list: () => structuredClone([...records.values()].toReversed()),
    save: (record) => void records.set(record.id, structuredClone(record)),
    gaps: () => [...gaps],
    addGap: (gap) => void gaps.push(gap),
  };
  return table as IncidentTable;
}

/** Returns everything that the reports of one run get wrong. */
function listErrors(seed: number, shape: Partial<Scenario>, deeds: Deed[], mustListAll = false): string[] {
  const errors = new Set<string>();
  const table = createTable();
  const recorder = { current: new IncidentRecorder(table, () => undefined) };
  const step: typeof REAL_MACHINES.cluster.step = (before, event) => {
    if (event.kind === "placed") recorder.current = new IncidentRecorder(table, () => undefined);
    const next = REAL_MACHINES.cluster.step(before, event);
    recorder.current.observe(before, next);
    return next;
  };
  const script: Deed = (run) => {
    const { coordinator, hosts, scenario } = run.ports;
    const { pollMs } = scenario.settings;
    const pauses: Span[] = [];
    let greenWallMs = 0;
    let written = { count: 0, wallMs: coordinator.clock.read() };
    run.wait((seed * 1_700) % 6_000);
    for (const deed of deeds) deed(run);
    const startMs = coordinator.clock.read();
    const format = ({ fromWallMs, toWallMs }: Span) =>
      `${Math.round(fromWallMs - startMs)}..${Math.round(toWallMs - startMs)}`;
    written.wallMs = startMs;
    written.count = hosts.reduce((sum, { server }) => sum + server.acknowledged.length, 0);
    for (let ms = 0; ms < WATCH_MS; ms += SAMPLE_MS) {
      run.wait(SAMPLE_MS);
      const wallMs = coordinator.clock.read();
      const count = hosts.reduce((sum, { server }) => sum + server.acknowledged.length, 0);
      if (count > written.count && wallMs - written.wallMs > TOLERANCE_MS)
        pauses.push({ fromWallMs: written.wallMs, toWallMs: wallMs });
      if (count > written.count) written = { count, wallMs };
      const { state, stateNow } = coordinator;
      if (!state || !stateNow || ms % 1_000 !== 0) continue;
      const now: ClusterState = { ...stateNow, live: { ...stateNow.live, wallMs } };
      recorder.current.observe(state, {
        state: now,
        events: [],
        effects: [],
        confirm: false,
        answer: { kind: "none" },
      });
      const status = { ...buildStatus(now, "mon1"), writesInDoubt: recorder.current.writeDoubt ?? undefined };
      const isGreen = computeWriteVerdict(status).tone === "good";
      // A primary that has just opened gets its first write a moment later, so the last sample is judged now.
      if (greenWallMs - written.wallMs > pollMs + TOLERANCE_MS) errors.add(`the headline is green at ${ms - 1_000}`);
      if (isGreen) greenWallMs = wallMs;
      if (!isGreen && (deeds.length === 0 || (ms >= WATCH_MS - 1_000 && wallMs === written.wallMs)))
        errors.add(`the headline is not green: ${computeWriteVerdict(status).headline}`);
      if (status.problems.some(({ code }) => code === "second-agent")) errors.add("two agents are reported");
    }
    const endMs = coordinator.clock.read();
    if (endMs - written.wallMs > TOLERANCE_MS) pauses.push({ fromWallMs: written.wallMs, toWallMs: endMs });
    const { incidents, unobserved } = listIncidents(table, endMs, null);
    const spans = incidents.map(({ fromWallMs, durationMs, isAtMost, cause }) => ({
      cause,
      fromWallMs,
      toWallMs: fromWallMs + durationMs,
      isAtMost,
    }));
    const said = `incidents ${spans.map(format).join(" ")}, unobserved ${unobserved.map(format).join(" ")}`;
    for (const pause of pauses) {
      const own = spans.filter((span) => overlapMs(span, pause) > 0);
      const isTooShortToSee = lengthOf(pause) <= (describeResolution(pollMs).resolutionMs ?? 0);
      // An incident must cover the whole pause. Without one, it is enough that the time does not count as available.
      const covering = own.length > 0 ? own : isTooShortToSee ? [pause] : mustListAll ? [] : unobserved;
      if (lengthOf(pause) - covering.reduce((sum, span) => sum + overlapMs(span, pause), 0) > TOLERANCE_MS)
        errors.add(`the pause ${format(pause)} is reported too short: ${said}`);
    }
    for (const span of spans.filter(({ isAtMost }) => !isAtMost || mustListAll))
      if (
        lengthOf(span) - pauses.reduce((sum, pause) => sum + overlapMs(span, pause), 0) >
        TOLERANCE_MS + (span.isAtMost ? 12_000 : 500)
      )
        errors.add(
          `the incident ${format(span)} (${span.cause.code}) is too long: pauses ${pauses.map(format).join(" ")}`,
        );
  };
  const machines = { ...REAL_MACHINES, cluster: { ...REAL_MACHINES.cluster, step } };
  const { violation } = runSeed(seed, {
    machines,
    scenario: { ...buildLastingState(""), routers: [], ...shape, script },
  });
  return [...errors, ...(violation ? [violation.what] : [])];
}

const lengthOf = ({ fromWallMs, toWallMs }: Span): number => toWallMs - fromWallMs;
const overlapMs = (a: Span, b: Span): number =>
  Math.max(0, Math.min(a.toWallMs, b.toWallMs) - Math.max(a.fromWallMs, b.fromWallMs));

describe.each<[string, Partial<Scenario>]>([
  ["degrade and economy", {}],
  ["async and economy", { durability: "async" }],
  ["degrade and the default timing", { settings: DEFAULT_SETTINGS }],
])("the incident reports of a two-host cluster with %s are accurate", (_, shape) => {
  test.each(Object.keys(COORDINATORS))(
    "after each kind of simulated fault, if meanwhile the coordinator %s",
    { timeout: 120_000 },
    (name) => {
      const errors = Object.entries(FAULTS).flatMap(([what, fault], index) => {
        const deeds = what === "nothing" && name === "stays" ? [] : [COORDINATORS[name], fault];
        return listErrors(index + 1, shape, deeds).map((error) => `${what}: ${error}`);
      });
      expect(errors).toEqual([]);
    },
  );

  test.each(Object.keys(LONG_OUTAGES))("if servers restart while the coordinator %s", { timeout: 120_000 }, (name) => {
    const errors = Object.entries(RESTARTS).flatMap(([what, fault], index) =>
      listErrors(index + 1, shape, [LONG_OUTAGES[name], fault], true).map((error) => `${what}: ${error}`),
    );
    expect(errors).toEqual([]);
  });
});
