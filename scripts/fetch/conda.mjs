/** Fetches a program from conda-forge. */
import { dirname, join } from "node:path";
import { cached, fetchOnce, isInstalled, NotFetched, runWithProgress } from "./cache.mjs";

/** `spec` is `NAME=VERSION`. */
export const condaName = (spec) => spec.replace("=", "-");

/**
 * Returns undefined if no conda package manager is installed. In a shell that was set up for them, `mamba` and `conda`
 * are shell functions, and MAMBA_EXE and CONDA_EXE name the programs.
 */
export function findConda() {
  const managers = ["micromamba", "mamba", process.env.MAMBA_EXE, "conda", process.env.CONDA_EXE];
  return managers.find((program) => program && isInstalled(program));
}

/**
 * Returns the directory that holds `bin`. Throws NotFetched.
 * @param {string} spec
 */
export function fromConda(spec) {
  const name = condaName(spec);
  const existing = cached(name);
  if (existing) return existing;
  const manager = findConda();
  if (!manager) throw new NotFetched("there is no micromamba, mamba or conda");
  return fetchOnce(name, (prefix) => {
    process.stderr.write(`Fetching ${spec} from conda-forge with ${manager} into ${prefix} ...\n`);
    const args = ["create", "--yes", "--prefix", prefix, "--override-channels", "--channel", "conda-forge", spec];
    // Conda links files from its package cache and keeps their modes. Files in the user's own package cache may be
    // unreadable for the servers' account, so this uses a separate one.
    runWithProgress(manager, args, {
      CONDA_PKGS_DIRS: join(dirname(prefix), "conda-packages"),
    });
  });
}
