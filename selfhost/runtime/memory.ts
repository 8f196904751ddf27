/** Keeps the process in front of workerd small. */
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";

/** Connections leave memory that V8 does not count, and only a full collection frees. The standby's link makes them all the time. */
const COLLECT_EVERY_MS = 60_000;

/** To be called after the start, which it would slow down. */
export function staySmall(): void {
  // Few objects live long: more room for new ones would only be filled.
  setFlagsFromString("--semi-space-growth-factor=1");
  setFlagsFromString("--expose-gc");
  // The flag gives the function only to contexts that are made after it.
  setInterval(runInNewContext("gc") as () => void, COLLECT_EVERY_MS).unref();
}
