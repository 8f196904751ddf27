/** The versions of MariaDB and MySQL that the tests run beside the installed ones. Each is fetched when it is first needed. */
import { existsSync, readdirSync, readFileSync } from "node:fs";
import { delimiter, join } from "node:path";
import { MARIADB_VARIABLE, namesIn, NotInstalled } from "./binaries.ts";
import { fromApt } from "./fetch/apt.mjs";
import { cached, fetchOnce, isInstalled, NotFetched, runShown } from "./fetch/cache.mjs";
import { condaName, fromConda } from "./fetch/conda.mjs";
import { hostImage } from "./hosts/image.ts";
import { FETCH_VARIABLE } from "./provide.ts";

/** Exact, so that two runs are of the same servers. */
const MYSQL = { "8.0": "mysql-server=8.0.33", "9": "mysql-server=9.6.0" };

const MARIADB = "mariadb-11.8-trixie-1";
/** MariaDB, and those of its libraries that the image has not installed. */
const PACKAGES = /^(?:mariadb-|lib(?:aio|mariadb|ncurses|numa|pcre2|uring))/;

/** The directory of that version's `mysqld`. Throws NotInstalled. */
export function mysqlOfVersion(version: keyof typeof MYSQL): string {
  const installed = `/opt/interrex-mysql-${version}/bin`;
  if (existsSync(join(installed, "mysqld"))) return installed;
  const spec = MYSQL[version];
  return join(
    obtain(condaName(spec), () => fromConda(spec)),
    "bin",
  );
}

/** The variables with which the tests run Debian 13's MariaDB and its tools, on whatever system. Throws NotInstalled. */
export function withMariadbOfDebian13(): Record<string, string> {
  const usr = join(obtain(MARIADB, unpackMariadb), "usr");
  return { [MARIADB_VARIABLE]: join(usr, "sbin"), PATH: [join(usr, "bin"), process.env["PATH"]].join(delimiter) };
}

function obtain(name: string, fetch: () => string): string {
  const there = cached(name);
  if (there) return there;
  try {
    if (process.env[FETCH_VARIABLE] === "no") throw new NotFetched("`npm run test:versions` fetches it");
    return fetch();
  } catch (error) {
    throw error instanceof NotFetched ? new NotInstalled(`${name} is not there: ${error.message}`) : error;
  }
}

/**
 * The programs are given the loader and the libraries of the test hosts' image. A script that calls the loader would not do:
 * a fence knows a server by its program.
 */
function unpackMariadb(): string {
  if (process.getuid?.() !== 0) throw new NotFetched("only root can make the image of Debian 13");
  const image = hostImage();
  const patchelf = isInstalled("patchelf") ? "patchelf" : join(fromApt(["patchelf"]), "usr/bin/patchelf");
  return fetchOnce(MARIADB, (root: string) => {
    process.stderr.write(`Unpacking Debian 13's MariaDB into ${root} ...\n`);
    const archives = join(image, "var/cache/apt/archives");
    for (const name of namesIn(archives, PACKAGES)) runShown("dpkg-deb", ["--extract", join(archives, name), root]);
    const [triplet = ""] = namesIn(join(image, "usr/lib"), /-linux-gnu$/);
    const [own, system] = [join(root, "usr/lib", triplet), join(image, "usr/lib", triplet)];
    const loader = join(system, readdirSync(system).find((name) => name.startsWith("ld-linux")) ?? "");
    for (const program of ["usr/bin", "usr/sbin"].flatMap((path) => binariesIn(join(root, path)))) {
      // Unlike a RUNPATH, an RPATH also counts for the libraries of libraries.
      const words = ["--set-interpreter", loader, "--force-rpath", "--set-rpath", `${own}:${system}`];
      runShown(patchelf, [...words, program]);
    }
  });
}

/** Without scripts and links. */
function binariesIn(directory: string): string[] {
  return readdirSync(directory, { withFileTypes: true })
    .filter((entry) => entry.isFile())
    .map(({ name }) => join(directory, name))
    .filter((path) => readFileSync(path).toString("latin1", 1, 4) === "ELF");
}
