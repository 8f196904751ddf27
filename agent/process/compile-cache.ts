/** Node's cache of compiled code. Node 20 has none. */
import module from "node:module";
import { dirname } from "node:path";

const { flushCompileCache, getCompileCacheDir } = module as Partial<typeof module>;

/** Writes the code compiled so far to the cache. Node would otherwise do that only at exit. */
export function saveCompileCache(): void {
  flushCompileCache?.();
}

/** The directory of the cache, as it was given to Node; undefined without one. */
export function getCompileCacheDirectory(): string | undefined {
  const directory = getCompileCacheDir?.();
  return directory === undefined ? undefined : dirname(directory);
}
