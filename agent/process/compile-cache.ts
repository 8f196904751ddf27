/** Node's cache of compiled code. */
import { getCompileCacheDir } from "node:module";
import { dirname } from "node:path";

/** The directory of the cache, as it was given to Node; undefined without one. */
export function getCompileCacheDirectory(): string | undefined {
  const directory = getCompileCacheDir();
  return directory === undefined ? undefined : dirname(directory);
}
