/** The cache of fetched programs, and what is said of a server that cannot be had. */
import { chmodSync, existsSync, mkdirSync, mkdtempSync, rmSync, statSync } from "node:fs";
import { join } from "node:path";
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { mysqlDirectory, NotInstalled } from "../../support/harness/binaries.ts";
import { cached, cacheDirectory, fetchOnce, NotFetched } from "../../support/harness/fetch/cache.mjs";
import { fromConda } from "../../support/harness/fetch/conda.mjs";

let directory: string;

beforeEach(() => {
  directory = mkdtempSync("/tmp/interrex-cache-");
  chmodSync(directory, 0o755);
  vi.stubEnv("INTERREX_CACHE", directory);
});

afterEach(() => {
  vi.unstubAllEnvs();
  rmSync(directory, { recursive: true });
});

test("a program is fetched once, open to the servers' account whatever the umask", () => {
  const fill = vi.fn((path: string) => mkdirSync(path));
  const umask = process.umask(0o077);
  const paths = [fetchOnce("server", fill), fetchOnce("server", fill), cached("server")];
  expect(process.umask(umask)).toBe(0o077);
  expect(new Set(paths)).toEqual(new Set([join(directory, "server")]));
  expect(fill).toHaveBeenCalledTimes(1);
  expect(statSync(join(directory, "server")).mode & 0o777).toBe(0o755);
});

test("what was cut off is not used, and what fails leaves nothing", () => {
  mkdirSync(join(directory, "server"));
  expect(cached("server")).toBeNull();
  const fill = (path: string): void => {
    mkdirSync(path);
    throw new NotFetched("no network");
  };
  expect(() => fetchOnce("server", fill)).toThrow("no network");
  expect(existsSync(join(directory, "server"))).toBe(false);
});

test("a directory that others can write to is no cache", () => {
  chmodSync(directory, 0o777);
  expect(cacheDirectory).toThrow(/cannot be the cache: .* INTERREX_CACHE/);
});

test("the cache is the user's own, unless root's servers could not reach it", () => {
  vi.stubEnv("INTERREX_CACHE", "");
  vi.stubEnv("XDG_CACHE_HOME", directory);
  const own = join(directory, "interrex");
  expect(cacheDirectory()).toBe(own);
  chmodSync(directory, 0o700);
  expect(cacheDirectory()).toBe(process.getuid?.() === 0 ? "/var/cache/interrex" : own);
});

test("without a package manager nothing is fetched, and that is said", () => {
  for (const variable of ["PATH", "MAMBA_EXE", "CONDA_EXE"]) vi.stubEnv(variable, directory);
  expect(() => fromConda("mysql-server=8.4")).toThrow("there is no micromamba, mamba or conda");
});

test("a directory that is named wrongly fails a test, and does not skip it", () => {
  const find = () => mysqlDirectory({ INTERREX_MYSQL_BIN: directory });
  expect(find).toThrow("no mysqld there");
  expect(find).not.toThrow(NotInstalled);
});
