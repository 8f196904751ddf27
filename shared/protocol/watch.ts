/** The notice that `ls` and the status page show for a watched dataservice. */
import { joinWithAnd } from "../domain/problems/declare.ts";
import type { Status } from "./api.ts";

/** Returns an empty string unless the dataservice is watched. */
export function formatWatchNotice({ dataservice, watch }: Status): string {
  if (!watch) return "";
  const { managers, losses, lacks } = watch;
  const others = managers.flatMap(({ name, state }) =>
    state === "acting" || state === "paused" ? [`${name || "another manager"} (${state})`] : [],
  );
  const otherManagers = others.length === 0 ? "" : `, beside ${joinWithAnd([...new Set(others)])}`;
  return [
    `Interrex only watches ${dataservice}${otherManagers}: nothing fails over, and connectors are shut.`,
    ...(losses === 0
      ? []
      : [`The primary was lost or moved ${losses === 1 ? "once" : `${losses} times`}: \`events --kind watch\`.`]),
    lacks.length === 0 ? "`adopt` takes it over." : "`validate` lists what `adopt` still lacks.",
  ].join(" ");
}
