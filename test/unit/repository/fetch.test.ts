/** The cache of fetched programs, and what is said of a server that cannot be had. */
import { chmodSync, existsSync, mkdirSync, mkdtempSync, rmSync, statSync } from "node:fs";
import { join } from "node:path";
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { mysqlDirectory, NotInstalled } from "../../support/harness/binaries.ts";
import { cached, cacheDirectory, fetchOnce, NotFetched } from "../../../scripts/fetch/cache.mjs";
import { fromConda } from "../../../scripts/fetch/conda.mjs";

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

test("a program that tests need is downloaded once, and is readable by the servers' account whatever the umask", () => {
  const fill = vi.fn((path: string) => mkdirSync(path));
  const umask = process.umask(0o077);
  const paths = [fetchOnce("server", fill), fetchOnce("server", fill), cached("server")];
  expect(process.umask(umask)).toBe(0o077);
  expect(new Set(paths)).toEqual(new Set([join(directory, "server")]));
  expect(fill).toHaveBeenCalledTimes(1);
  expect(statSync(join(directory, "server")).mode & 0o777).toBe(0o755);
});

test("an interrupted download is not used, and a failed one leaves no files", () => {
  mkdirSync(join(directory, "server"));
  expect(cached("server")).toBeNull();
  const fill = (path: string): void => {
    mkdirSync(path);
    throw new NotFetched("no network");
  };
  expect(() => fetchOnce("server", fill)).toThrow("no network");
  expect(existsSync(join(directory, "server"))).toBe(false);
});

test("a directory that others can write to is refused as the download cache", () => {
  chmodSync(directory, 0o777);
  expect(cacheDirectory).toThrow(/cannot be the cache: .* INTERREX_CACHE/);
});

test("downloads are cached in the user's cache directory, or in /var/cache if the user is root and that directory is private", () => {
  vi.stubEnv("INTERREX_CACHE", "");
  vi.stubEnv("XDG_CACHE_HOME", directory);
  const own = join(directory, "interrex");
  expect(cacheDirectory()).toBe(own);
  chmodSync(directory, 0o700);
  expect(cacheDirectory()).toBe(process.getuid?.() === 0 ? "/var/cache/interrex" : own);
});

test("without a package manager, downloading a database server fails with an explanation", () => {
  for (const variable of ["PATH", "MAMBA_EXE", "CONDA_EXE"]) vi.stubEnv(variable, directory);
  expect(() => fromConda("mysql-server=8.4")).toThrow("there is no micromamba, mamba or conda");
});

test("if INTERREX_MYSQL_BIN names a directory without mysqld, tests fail instead of being skipped", () => {
  const find = () => mysqlDirectory({ INTERREX_MYSQL_BIN: directory });
  expect(find).toThrow("no mysqld there");
  expect(find).not.toThrow(NotInstalled);
});
