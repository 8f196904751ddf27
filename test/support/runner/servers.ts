/** Runs once before vitest's tests of real servers, also when only one file is asked for. */
import { provideAll } from "../harness/provide.ts";

export function setup(): void {
  for (const line of provideAll()) console.error(line);
}
