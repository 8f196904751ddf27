/**
 * Fetches packages with apt and unpacks them into the cache. That needs no root, starts no service, and does not change
 * the system's packages or package lists.
 */
import { mkdirSync, readdirSync, rmSync } from "node:fs";
import { join } from "node:path";
import { cached, fetchOnce, isInstalled, NotFetched, runWithProgress } from "./cache.mjs";

/**
 * The C library works only with its matching loader. Programs use the system's loader, so they must use the system's
 * library too.
 */
const NOT_UNPACKED = /^libc6_/;

export const aptName = (packages) => `apt-${packages[0]}`;

/**
 * Returns the directory that holds `usr`, with these packages and those of their dependencies that the system does not
 * have. Throws NotFetched.
 */
export function fromApt(packages) {
  const existing = cached(aptName(packages));
  if (existing) return existing;
  if (!isInstalled("apt-get")) throw new NotFetched("there is no apt-get");
  return fetchOnce(aptName(packages), (root) => {
    process.stderr.write(`Fetching ${packages.join(", ")} with apt-get into ${root} ...\n`);
    const work = join(root, "apt");
    const [lists, archives] = [join(work, "lists"), join(work, "archives")];
    for (const directory of [lists, archives]) mkdirSync(join(directory, "partial"), { recursive: true });
    const settings = [`Dir::State::Lists=${lists}`, `Dir::Cache=${work}`, "Debug::NoLocking=1"];
    const apt = (...args) => runWithProgress("apt-get", [...settings.flatMap((setting) => ["-o", setting]), ...args]);
    try {
      apt("update");
    } catch {
      // The update fails if any one source is unreachable, but the other sources may have the packages.
    }
    apt("install", "--yes", "--download-only", "--reinstall", "--no-install-recommends", ...packages);
    for (const name of readdirSync(archives).filter((each) => each.endsWith(".deb") && !NOT_UNPACKED.test(each))) {
      process.stderr.write(`Unpacking ${name}\n`);
      runWithProgress("dpkg-deb", ["--extract", join(archives, name), root]);
    }
    rmSync(work, { recursive: true });
  });
}
