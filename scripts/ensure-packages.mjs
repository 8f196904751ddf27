// Installs the packages when the lockfile names others than are installed. Everything npm says goes to stderr, so that
// scripts can print JSON on stdout.
import "../cli/require-node.mjs";
import { execFileSync } from "node:child_process";
import { existsSync, lstatSync, readFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { fileURLToPath } from "node:url";
import { requireLinux } from "./linux.mjs";

const root = dirname(dirname(fileURLToPath(import.meta.url)));
const forLinux = { pretest: "`npm test`", predemo: "The demo" }[process.env.npm_lifecycle_event];
if (forLinux) requireLinux(forLinux);
// npm would empty what a link leads to, and that may be the packages of another checkout.
if (lstatSync(join(root, "node_modules"), { throwIfNoEntry: false })?.isSymbolicLink()) {
  process.stderr.write("node_modules is a symbolic link: remove it, and the packages are installed here.\n");
  process.exit(1);
}
const installed = join(root, "node_modules", ".package-lock.json");
const lock = join(root, "package-lock.json");
if (!existsSync(installed) || !isAsLocked()) {
  process.stderr.write("Installing packages (npm ci) ...\n");
  try {
    execFileSync("npm", ["ci", "--no-audit", "--no-fund", "--loglevel=error"], {
      cwd: root,
      stdio: ["ignore", process.stderr, process.stderr],
      timeout: 600_000,
    });
  } catch {
    process.stderr.write(
      "npm ci failed: see above; the packages come from the npm registry, which must be reachable.\n",
    );
    process.exit(1);
  }
}

/** Optional packages are for some platforms only. */
function isAsLocked() {
  const [wanted, there] = [lock, installed].map((path) => JSON.parse(readFileSync(path, "utf8")).packages);
  return (
    Object.keys(there).every((path) => path in wanted) &&
    Object.entries(wanted).every(
      ([path, { version, optional }]) => path === "" || (path in there ? there[path].version === version : optional),
    )
  );
}
