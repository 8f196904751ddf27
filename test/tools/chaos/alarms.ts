/** What the receiver of webhooks knew, and when. */
import { outlastsRepair } from "../../support/harness/problems.ts";
import { type Alarm, entriesOf, type Entry } from "./history.ts";

/** The only problem that outlasts its cause: it stands until a person acknowledges it. */
export const WRITES_LOST = "writes-lost";

/** `toMs` is Infinity if it was never resolved. */
export type Standing = Pick<Alarm, "code" | "member" | "severity"> & { fromMs: number; toMs: number };

/** In the order of arrival, and without repeated deliveries, as a pager has them. */
export function alarmsOf(history: readonly Entry[]): Standing[] {
  const [alarms, seen]: [Standing[], Set<string>] = [[], new Set()];
  for (const { id, to, atMs, code, member, severity } of entriesOf(history, "alarm")) {
    if (seen.has(id)) continue;
    seen.add(id);
    if (to === "raised") alarms.push({ code, member, severity, fromMs: atMs, toMs: Infinity });
    else
      for (const each of alarms)
        if (each.code === code && each.member === member) each.toMs = Math.min(each.toMs, atMs);
  }
  return alarms;
}

/** Those that stand at that time, and must end soon after the repair. */
export function standingAt(history: readonly Entry[], atMs: number): Standing[] {
  return alarmsOf(history).filter(
    ({ code, fromMs, toMs }) => code !== WRITES_LOST && !outlastsRepair(code) && fromMs <= atMs && atMs < toMs,
  );
}
