/** What the tests of `rex config` on a host have in common. */
import type { DesiredState } from "../../../agent/engine/conditions.ts";
import type { Engine, Observation } from "../../../agent/engine/engine.ts";
import type { ConfigDocument, ConfigOutcome } from "#shared/domain/messages.ts";

export const STEP_MS = 120_000;
export const FENCE = { fastMs: 5_000, killMs: 10_000, deadlineMs: 20_000 };
export const IN_FORCE: ConfigOutcome = { ok: true, awaitsRestart: [], overridden: [] };

let number = 0;

export function documentOf(settings: Record<string, string>, hba: string[] = []): ConfigDocument {
  number += 1;
  return { number, wallMs: number, settings, hba };
}

export function tryOn({ config }: Engine, document: ConfigDocument): Promise<ConfigOutcome> | undefined {
  return config?.try(document, new AbortController().signal);
}

export function applyOn({ config }: Engine, document: ConfigDocument): Promise<ConfigOutcome> | undefined {
  return config?.apply(document, new AbortController().signal);
}

/** As an agent does between its tasks. */
export async function watch(engine: Engine, role: DesiredState["role"]): Promise<Observation> {
  const getDesired = () => ({ role, isFrozen: false, upstream: null, sync: null, isMaintenance: false });
  return engine.observe({ mayRestart: false, getDesired });
}

/** The settings that the agent reports as overridden. */
export async function overriddenOn(engine: Engine, role: DesiredState["role"]): Promise<readonly string[]> {
  const { health } = await watch(engine, role);
  return health.troubles.find(({ code }) => code === "config-overridden")?.names ?? [];
}
