/** One measured run: a fresh cluster, writing clients, an independent probe, a fault or command, and the figures. */
import type { Actors, Measured } from "./actors.ts";
import { WritingClients } from "../clients.ts";
import { HOLD_TIMEOUT_MS, type RealCluster } from "../cluster.ts";
import { Probe } from "../probe.ts";
import { measureCoordinatorRestart, type RestartExtras } from "./coordinator.ts";
import { measureFault, type FreezeExtras, type TailExtras } from "./fault.ts";
import { measureSwitch, type SwitchExtras } from "./switch.ts";

export const SCENARIOS = [
  "kill-primary",
  "crash-primary",
  "freeze-primary",
  "kill-agents",
  "switch",
  "coordinator-restart",
  "coordinator-restart-20s",
  "coordinator-away",
] as const;
export type ScenarioName = (typeof SCENARIOS)[number];

/** Figures that only some scenarios have. */
type Extras = Partial<SwitchExtras & FreezeExtras & TailExtras & RestartExtras>;

/** Printed as one JSON line. */
export type ScenarioFigures = { scenario: ScenarioName } & Measured<Extras>["figures"];
export type ScenarioRun = Omit<Measured<Extras>, "figures"> & { figures: ScenarioFigures };

/** Options that change how a scenario runs. */
export interface RunOptions {
  /** The number of writers that never pause. */
  writers?: number | null;
  /** How long the coordinator of `coordinator-away` is away. */
  awayMs?: number;
}

/** Runs `scenario` on a cluster that was just started. The cluster stays up; the caller ends it. */
export async function runScenario(
  scenario: ScenarioName,
  cluster: RealCluster,
  { writers = null, awayMs }: RunOptions = {},
): Promise<ScenarioRun> {
  await cluster.untilOnline();
  await cluster.untilSettled();
  const { connectorPort, database } = cluster;
  const clients = new WritingClients({ connectorPort, holdTimeoutMs: HOLD_TIMEOUT_MS, writers, database });
  const probe = scenario === "freeze-primary" ? null : new Probe(cluster.servers, database);
  try {
    await clients.start();
    const { primary } = await cluster.untilPrimary({ afterEpoch: 0 });
    await probe?.start(primary ?? "");
    const measured = await measure(scenario, { cluster, clients, probe }, awayMs);
    return { ...measured, figures: { scenario, ...measured.figures } };
  } finally {
    await Promise.all([clients.abandon(), probe?.stop()]);
  }
}

function measure(scenario: ScenarioName, actors: Actors, awayMs?: number): Promise<Measured<Extras>> {
  switch (scenario) {
    case "kill-primary":
    case "crash-primary":
    case "freeze-primary":
    case "kill-agents":
      return measureFault(scenario, actors);
    case "switch":
      return measureSwitch(actors);
    case "coordinator-restart":
    case "coordinator-restart-20s":
      return measureCoordinatorRestart(scenario, actors);
    case "coordinator-away":
      return measureCoordinatorRestart(scenario, actors, awayMs);
  }
}
