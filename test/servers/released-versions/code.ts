/** The code of a released version, from the history of this repository. */
import { execFileSync } from "node:child_process";
import { mkdirSync, readFileSync, symlinkSync } from "node:fs";
import { join } from "node:path";

const ROOT = join(import.meta.dirname, "..", "..", "..");
/** What an agent runs on. The first releases have no `scripts`. */
const PARTS = ["agent", "cli", "shared", "scripts", "package.json", "package-lock.json"];
const GIT_MS = 30_000;
const NPM_MS = 120_000;

/** Puts the code of `commit` into `directory`, ready to run; returns the path of its `rex.mjs`. */
export function checkOutAgent(commit: string, directory: string): string {
  mkdirSync(directory);
  const archive = join(directory, "code.tar");
  try {
    const git = { cwd: ROOT, timeout: GIT_MS };
    const parts = run("git", ["ls-tree", "--name-only", commit, "--", ...PARTS], git)
      .trim()
      .split("\n");
    run("git", ["archive", "--output", archive, commit, "--", ...parts], git);
  } catch (error) {
    throw new Error(
      `the released agents cannot be tested without commit ${commit} in this clone's history: clone it whole, or run git fetch --unshallow`,
      { cause: error },
    );
  }
  run("tar", ["-xf", archive, "-C", directory], { cwd: directory, timeout: GIT_MS });
  if (hasSamePackages(directory)) symlinkSync(join(ROOT, "node_modules"), join(directory, "node_modules"));
  else {
    const options = ["--omit=dev", "--omit=optional", "--ignore-scripts", "--no-audit", "--no-fund"];
    run("npm", ["ci", "--prefer-offline", ...options], { cwd: directory, timeout: NPM_MS });
  }
  return join(directory, "cli", "rex.mjs");
}

/** Whether every package that it needs to run is installed here in the same version. */
function hasSamePackages(directory: string): boolean {
  const installed = packagesIn(join(ROOT, "node_modules", ".package-lock.json"));
  return Object.entries(packagesIn(join(directory, "package-lock.json")))
    .filter(([path, { dev, optional }]) => path !== "" && !dev && !optional)
    .every(([path, { version }]) => installed[path]?.version === version);
}

function packagesIn(lockfile: string): Record<string, { version: string; dev?: boolean; optional?: boolean }> {
  return (JSON.parse(readFileSync(lockfile, "utf8")) as { packages: ReturnType<typeof packagesIn> }).packages;
}

/** Throws with what the program said. */
function run(program: string, words: string[], options: { cwd: string; timeout: number }): string {
  return execFileSync(program, words, { ...options, encoding: "utf8", stdio: ["ignore", "pipe", "pipe"] });
}
