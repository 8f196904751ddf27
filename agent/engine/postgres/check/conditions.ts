/** The conditions of the guarantees, as the agent compares them, each under its code. */
import { checksOf } from "../../conditions.ts";
import type { EngineCheck, Surroundings } from "../../engine.ts";
import { UNFOUNDED } from "../../orders.ts";
import { POSTGRES_CONDITIONS } from "../conditions.ts";
import type { ConnectionTarget } from "../connection/connection.ts";
import type { PostgresOptions } from "../options.ts";
import { Probe } from "../probe/probe.ts";

const LOOK_MS = 3_000;

/** What the agent has ordered is unknown here: it reports those conditions itself. */
export async function conditionChecks(
  { dataDirectory, applicationName: member }: PostgresOptions,
  target: ConnectionTarget,
  among: Surroundings | null,
): Promise<EngineCheck[]> {
  const probe = new Probe({ dataDirectory, target, timeoutMs: LOOK_MS, onLost: () => {} });
  probe.strangers.know(among?.others.map(({ name }) => name) ?? []);
  await probe.observe();
  probe.close();
  // Other lines say why the server does not answer a probe.
  if (probe.facts === null) return [];
  const sync =
    among?.durability === "sync" ? { version: 0, k: 1, members: among.others.map(({ name }) => name) } : null;
  const rows = [...POSTGRES_CONDITIONS.often, ...POSTGRES_CONDITIONS.seldom];
  return checksOf(rows, { ...probe.facts, member }, { ...UNFOUNDED, sync });
}
