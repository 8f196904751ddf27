/**
 * The server versions that the tests run in addition to the installed ones. Each is fetched when it is first needed.
 */
import { existsSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { delimiter, join } from "node:path";
import { TESTED_VERSIONS } from "../../../agent/engine/versions.ts";
import { MARIADB_VARIABLE, listMatchingNames, NotInstalled } from "./binaries.ts";
import { fromApt } from "../../../scripts/fetch/apt.mjs";
import { cached, fetchOnce, isInstalled, NotFetched, runWithProgress } from "../../../scripts/fetch/cache.mjs";
import { condaName, fromConda } from "../../../scripts/fetch/conda.mjs";
import { hostImage, IMAGE, mirror } from "./hosts/image.ts";
import { FETCH_VARIABLE } from "./provide.ts";

const KEYRING = "/usr/share/keyrings/debian-archive-keyring.gpg";
/** The cache name includes the image, because the programs are linked against that image's libraries. */
const MARIADB = `mariadb-11.8-${IMAGE}`;
/** MariaDB's packages, and those of its libraries that are not installed in the image. */
const PACKAGES = /^(?:mariadb-|lib(?:aio|mariadb|ncurses|numa|pcre2|uring))/;

/** Returns the directory of `mysqld` for a tested release series, from conda-forge. Throws NotInstalled. */
export function mysqlOfVersion(series: string): string {
  const installed = `/opt/interrex-mysql-${series}/bin`;
  if (existsSync(join(installed, "mysqld"))) return installed;
  const spec = `mysql-server=${TESTED_VERSIONS.find((each) => each.engine === "mysql" && each.series === series)?.release}`;
  return join(
    obtain(condaName(spec), () => fromConda(spec)),
    "bin",
  );
}

/**
 * Returns the directory of `mysqld` from Debian's unstable suite, which keeps only its newest release. Throws
 * NotInstalled.
 */
export function mysqlOfUnstable(series: string): string {
  return fromUnstable(`mysql-${series}`, {
    wanted: "mysql-server-core",
    programs: "usr/sbin",
    adapt: withoutFilesDirectory,
  });
}

/**
 * Patches the default of `secure_file_priv` in the binary to NULL, as in conda-forge's build. Debian's default is a
 * directory that its package creates, and the server does not start without it.
 */
function withoutFilesDirectory(programs: string): void {
  const [program, usual] = [join(programs, "mysqld"), "/var/lib/mysql-files"];
  const bytes = readFileSync(program);
  bytes.write("NULL".padEnd(usual.length, "\0"), bytes.indexOf(`${usual}\0`));
  writeFileSync(program, bytes);
}

/** The `bin` directory of a PostgreSQL that only Debian's unstable or experimental suite has. Throws NotInstalled. */
export function postgresOfUnstable(series: string): string {
  return fromUnstable(`postgresql-${series}`, {
    wanted: `postgresql-${series}`,
    programs: `usr/lib/postgresql/${series}/bin`,
  });
}

/** Unpacks a package with all its libraries, the C library too. Returns the directory of the `programs`. */
function fromUnstable(
  name: string,
  { wanted, programs, adapt }: { wanted: string; programs: string; adapt?: (programs: string) => void },
): string {
  const unpack =
    (tool: string) =>
    (root: string): void => {
      const work = join(root, "apt");
      for (const directory of ["lists", "archives"]) mkdirSync(join(work, directory, "partial"), { recursive: true });
      const suites = ["unstable", "experimental"].map(
        (suite) => `deb [signed-by=${KEYRING}] ${mirror()[0]} ${suite} main`,
      );
      const files = {
        "Etc::SourceList": suites.join("\n"),
        "Etc::Preferences": "Package: libpq5\nPin: release a=experimental\nPin-Priority: 500",
        "State::Status": "",
      };
      const settings = [`Dir::State::Lists=${work}/lists`, `Dir::Cache=${work}`, "Dir::Etc::SourceParts=-"];
      for (const [index, [setting, text]] of Object.entries(files).entries()) {
        writeFileSync(join(work, `${index}.list`), text);
        settings.push(`Dir::${setting}=${work}/${index}.list`);
      }
      const apt = (...args: string[]) =>
        runWithProgress("apt-get", [...settings.flatMap((each) => ["-o", each]), ...args]);
      apt("update", "-qq", "-o", "Acquire::Languages=none");
      apt("install", "-qq", "--download-only", "--no-install-recommends", "-o", "Debug::NoLocking=1", wanted);
      for (const file of listMatchingNames(join(work, "archives"), /^(?:lib(?!perl)|zlib|mysql|postgresql).*\.deb$/))
        runWithProgress("dpkg-deb", ["--extract", join(work, "archives", file), root]);
      rmSync(work, { recursive: true });
      relink(listElfFiles(join(root, programs)), { tool, root, system: root });
      adapt?.(join(root, programs));
    };
  const cacheName = `${name}-unstable-1`;
  return join(
    obtain(cacheName, () => fetchOnce(cacheName, unpack(patchelf()))),
    programs,
  );
}

/**
 * Returns the environment variables with which the tests run Debian 13's MariaDB and its tools on any system. Throws
 * NotInstalled.
 */
export function withMariadbOfDebian13(): Record<string, string> {
  const usr = join(obtain(MARIADB, unpackMariadb), "usr");
  return { [MARIADB_VARIABLE]: join(usr, "sbin"), PATH: [join(usr, "bin"), process.env["PATH"]].join(delimiter) };
}

function obtain(name: string, fetch: () => string): string {
  const existing = cached(name);
  if (existing) return existing;
  try {
    if (process.env[FETCH_VARIABLE] === "no") throw new NotFetched("`npm run test:versions` fetches it");
    return fetch();
  } catch (error) {
    throw error instanceof NotFetched ? new NotInstalled(`${name} is not there: ${error.message}`) : error;
  }
}

function unpackMariadb(): string {
  if (process.getuid?.() !== 0) throw new NotFetched("only root can make the image of Debian 13");
  const image = hostImage();
  const tool = patchelf();
  return fetchOnce(MARIADB, (root: string) => {
    process.stderr.write(`Unpacking Debian 13's MariaDB into ${root} ...\n`);
    const archives = join(image, "var/cache/apt/archives");
    for (const name of listMatchingNames(archives, PACKAGES))
      runWithProgress("dpkg-deb", ["--extract", join(archives, name), root]);
    const programs = ["usr/bin", "usr/sbin"].flatMap((path) => listElfFiles(join(root, path)));
    relink(programs, { tool, root, system: image });
  });
}

/**
 * Patches programs to use the libraries under `root`, and the loader and remaining libraries under `system`. A wrapper
 * script that calls the loader would not work, because fencing recognises a server by its executable.
 */
function relink(programs: string[], { tool, root, system }: Record<"tool" | "root" | "system", string>): void {
  const [triplet = ""] = listMatchingNames(join(system, "usr/lib"), /-linux-gnu$/);
  const [own, others] = [join(root, "usr/lib", triplet), join(system, "usr/lib", triplet)];
  const loader = join(others, readdirSync(others).find((name) => name.startsWith("ld-linux")) ?? "");
  // Unlike a RUNPATH, an RPATH also applies to indirect dependencies.
  const args = ["--set-interpreter", loader, "--force-rpath", "--set-rpath", `${own}:${others}`];
  for (const program of programs) runWithProgress(tool, [...args, program]);
}

/** Do not call this during another fetch, because that fetch holds the cache's lock. */
function patchelf(): string {
  return isInstalled("patchelf") ? "patchelf" : join(fromApt(["patchelf"]), "usr/bin/patchelf");
}

/** Lists the ELF executables in a directory, without scripts and symlinks. */
function listElfFiles(directory: string): string[] {
  return readdirSync(directory, { withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map(({ name }) => join(directory, name))
    .filter((path) => readFileSync(path).toString("latin1", 1, 4) === "ELF");
}
