/**
 * Provides the database servers. Vitest runs this once before the tests on real servers, even if only one file is
 * selected.
 */
import { provideAll } from "../harness/provide.ts";

export function setup(): void {
  for (const line of provideAll()) console.error(line);
}
