/** Cloudflare's list prices for the Workers Paid plan. `docs/reference/costs.md` says when they were checked. */
import type { Use } from "./runtime.ts";

const PLAN_DOLLARS = 5;
const DAYS = 30;
/** An active object is billed for 128 MB, whatever it uses. */
const OBJECT_GB = 0.128;

/** What a month includes, and the price of each further million. */
const PRICES: readonly [amount: (day: Use) => number, included: number, dollars: number][] = [
  [(day) => day.workerRequests, 10e6, 0.3],
  [(day) => day.cpuMs, 30e6, 0.02],
  [(day) => day.objectRequests, 1e6, 0.15],
  [computeGbSeconds, 400_000, 12.5],
  [(day) => day.rowsRead, 25e9, 0.001],
  [(day) => day.rowsWritten, 50e6, 1],
];

export function computeGbSeconds({ activeMs }: Use): number {
  return (activeMs / 1_000) * OBJECT_GB;
}

/** Returns the price of a month for so many dataservices. Extra use is rounded up to a whole million. */
export function computeMonthlyDollars(day: Use, dataservices: number): number {
  const extras = PRICES.map(
    ([amount, included, dollars]) =>
      Math.ceil(Math.max(0, amount(day) * DAYS * dataservices - included) / 1e6) * dollars,
  );
  return extras.reduce((sum, dollars) => sum + dollars, PLAN_DOLLARS);
}
