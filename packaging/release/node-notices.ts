/** Keeps a release from accepting or carrying a Node with a known vulnerability. */
import { readFile } from "node:fs/promises";
import { z } from "zod";
import { CannotPackage } from "../run.ts";

/** Node's list of its releases, newest first. */
export const NODE_INDEX = "https://nodejs.org/dist/index.json";
const FETCH_TIMEOUT_MS = 30_000;

const zIndex = z.array(z.object({ version: z.string().transform((text) => text.slice(1)), security: z.boolean() }));
type NodeRelease = z.output<typeof zIndex>[number];

/** `place` is an address or a file. Throws `CannotPackage`. */
export async function readNodeIndex(place: string): Promise<NodeRelease[]> {
  try {
    const text = /^https?:/.test(place)
      ? await (await fetch(place, { signal: AbortSignal.timeout(FETCH_TIMEOUT_MS) })).text()
      : await readFile(place, "utf8");
    return zIndex.parse(JSON.parse(text));
  } catch (error) {
    const why = error instanceof z.ZodError ? "it is no list of Node's releases" : String(error);
    throw new CannotPackage(`${place} was not read (${why}): name a fresh copy of ${NODE_INDEX} with --node-index`);
  }
}

/** Throws `CannotPackage` if either version lacks a security release of its major version. */
export function assertNodeIsSecure(index: NodeRelease[], { oldest, packed }: { oldest: string; packed: string }): void {
  const remedies = [
    [oldest, "name that in `engines` of package.json"],
    [packed, "run the tests and the release on that, or a newer one"],
  ] as const;
  for (const [version, remedy] of remedies) {
    const series = index.filter((each) => Number.parseInt(each.version, 10) === Number.parseInt(version, 10));
    const place = series.findIndex((each) => each.version === version);
    if (place < 0) throw new CannotPackage(`Node ${version} is not in the list of Node's releases: is that list old?`);
    const fix = series.slice(0, place).find(({ security }) => security);
    if (fix) throw new CannotPackage(`Node ${version} lacks the security fixes of ${fix.version}: ${remedy}`);
  }
}
