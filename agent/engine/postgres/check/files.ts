/** Checks the configuration that the server will read at its next start, which a failover may be. */
import type { EngineCheck } from "../../engine.ts";
import { failing, warning, well } from "../../finding.ts";
import type { ServerFacts } from "./facts.ts";
import { limitChecks } from "./limits.ts";

export function fileChecks(facts: ServerFacts): EngineCheck[] {
  return [...lineChecks(facts), ...limitChecks(facts)];
}

function lineChecks({ badLines, pendingRestart, settings }: ServerFacts): EngineCheck[] {
  const name = "configuration of the server";
  const [fault] = badLines ?? [];
  if (fault) {
    const found = `${fault.location}: ${[fault.name, fault.error].join(" ").trim()}`;
    return [failing(name, `${found}: the server would not start again`, "correct that line; SELECT pg_reload_conf();")];
  }
  if (pendingRestart.length === 0) return [well(name, `${settings["config_file"]}`)];
  const found = `${pendingRestart.join(", ")} changed in the configuration files, but not in force: the next restart, perhaps in a failover, applies it`;
  return [warning(name, found, "restart the server when it suits you, or take the change back")];
}
