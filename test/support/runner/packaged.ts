/** Lays out `rex` as its package does. Tests start it hundreds of times, and its bundles load in a third of the sources' time. */
import { cpSync, rmSync } from "node:fs";
import { join } from "node:path";
import { ROOT } from "./suites.ts";

const PARTS = [
  "package.json",
  "cli/rex.mjs",
  "cli/require-node.mjs",
  "scripts/bundled.mjs",
  "dist/agent",
  "dist/cli",
  "dist/worker",
];

/** Returns the path of the copy's `rex.mjs`, which exists until this process exits. The bundles must be up to date. */
export function layOutRex(): string {
  // This directory is ignored by git, and is inside the checkout, so Node finds the packages in node_modules.
  const folder = join(ROOT, ".tsbuild", `rex-${process.pid}`);
  process.on("exit", () => rmSync(folder, { recursive: true, force: true }));
  for (const part of PARTS) cpSync(join(ROOT, part), join(folder, part), { recursive: true });
  return join(folder, "cli", "rex.mjs");
}
