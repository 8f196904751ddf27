/**
 * Bundles the console into dist/cli for the package, because Node runs no TypeScript below node_modules. A checkout
 * runs the sources. Plain JavaScript: `node scripts/build/cli.mjs`.
 */
import { readdirSync, readFileSync, rmSync } from "node:fs";
import { basename, dirname, join } from "node:path";
import * as esbuild from "esbuild";
import { FOR_NODE, binlogApart, listingInputs, writeWhole } from "./options.mjs";

const ROOT = FOR_NODE.absWorkingDir;
/** The console loads the long-running parts on demand, each from a constant that holds its path. */
const LOADED = /(?<=^const \w+ = )"(\.{1,2}\/[^"]+\.ts)"(?=;$)/gm;
/** The agent has a bundle of its own, for a quick start. */
const AGENT = "agent/main.ts";

/** The bundle of each module that is loaded on demand: its path from the root, and from the console's bundle. */
const bundles = new Map([[AGENT, "../agent/agent.cjs"]]);
const entryPoints = { console: "cli/main.ts" };
const loader = readFileSync(join(ROOT, "cli", "commands", "process.ts"), "utf8").replaceAll(LOADED, (_, path) => {
  const source = join("cli", "commands", path);
  if (!bundles.has(source)) {
    // The bundle is named after the directory: `setup` for agent/tools/setup/main.ts.
    const name = basename(dirname(source));
    if (name in entryPoints) throw new Error(`two bundles would be called ${name}: ${entryPoints[name]}, ${source}`);
    entryPoints[name] = source;
    bundles.set(source, `./${name}.cjs`);
  }
  return JSON.stringify(bundles.get(source));
});

const missed = /(?<!from )"[^"]*\.ts"/.exec(loader);
if (missed) throw new Error(`cli/commands/process.ts: ${missed[0]} must be a constant of its own to be in the package`);

const outdir = join(ROOT, "dist", "cli");
const { outputFiles } = await esbuild.build({
  ...FOR_NODE,
  entryPoints,
  outdir,
  write: false,
  plugins: [
    listingInputs("cli"),
    binlogApart("../agent/binlog.cjs"),
    {
      name: "loader",
      setup: (build) =>
        build.onLoad({ filter: /\/cli\/commands\/process\.ts$/ }, () => ({ contents: loader, loader: "ts" })),
    },
  ],
});
// Another process may be packing these files.
for (const { path, contents } of outputFiles) writeWhole(path, contents);
for (const name of readdirSync(outdir)) {
  if (name.endsWith(".cjs") && !(basename(name, ".cjs") in entryPoints)) rmSync(join(outdir, name), { force: true });
}
