/** Where a server finds the libraries that its settings and functions name. */
import { existsSync } from "node:fs";
import { join } from "node:path";

/**
 * The location of `$libdir` relative to the bin directory, in the packages of Debian, of PostgreSQL itself and of Red
 * Hat.
 */
const LIBDIRS = ["../lib", "../lib/postgresql", "../lib64/pgsql"];

/** `searchPath` is the value of `dynamic_library_path`. Returns undefined if the library is not installed. */
export function findLibraryFile(name: string, binDirectory: string, searchPath = "$libdir"): string | undefined {
  const names = name.includes("/") ? [name] : searchPath.split(":").map((directory) => `${directory}/${name}`);
  return names
    .flatMap((each) => LIBDIRS.map((libdir) => each.replace(/^\$libdir/, () => join(binDirectory, libdir))))
    .flatMap((path) => [`${path}.so`, path])
    .find((path) => existsSync(path));
}
