/** Fetches a program from conda-forge. Plain JavaScript: any Node from 20 on runs it. */
import { dirname, join } from "node:path";
import { cached, fetchOnce, isInstalled, NotFetched, runShown } from "./cache.mjs";

/** `spec` is `NAME=VERSION`. */
export const condaName = (spec) => spec.replace("=", "-");

/** Undefined where there is none. In a shell that was set up for them they are functions, and variables name the programs. */
export function findConda() {
  const managers = ["micromamba", "mamba", process.env.MAMBA_EXE, "conda", process.env.CONDA_EXE];
  return managers.find((program) => program && isInstalled(program));
}

/**
 * Returns the directory that holds `bin`. Throws NotFetched.
 * @param {string} spec
 * @param {{ name?: string, beside?: string[], variables?: Record<string, string> }} how its name in the cache, the specs of
 *   packages that it needs, and settings of conda
 */
export function fromConda(spec, { name = condaName(spec), beside = [], variables = {} } = {}) {
  const there = cached(name);
  if (there) return there;
  const manager = findConda();
  if (!manager) throw new NotFetched("there is no micromamba, mamba or conda");
  return fetchOnce(name, (prefix) => {
    process.stderr.write(`Fetching ${spec} from conda-forge with ${manager} into ${prefix} ...\n`);
    const words = ["create", "--yes", "--prefix", prefix, "--override-channels", "--channel", "conda-forge", spec];
    // Files are linked from there with their modes: those of the user's own downloads may be closed to the servers' account.
    runShown(manager, [...words, ...beside], {
      ...variables,
      CONDA_PKGS_DIRS: join(dirname(prefix), "conda-packages"),
    });
  });
}
