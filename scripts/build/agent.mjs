/**
 * Bundles the agent and its other processes into dist/agent, so that they start faster. Does nothing when the bundle is fresh.
 * Without a bundle the agent runs from its sources. Plain JavaScript: `node scripts/build/agent.mjs`.
 */
import { mkdirSync, mkdtempSync, renameSync, rmSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import * as esbuild from "esbuild";
import { FOR_NODE, binlogApart, listingInputs } from "./options.mjs";
import { BUNDLE, isBundleFresh, ROOT, SOURCES, stateOf } from "../bundled.mjs";

/** The source of each bundle, by its name. */
const ENTRY_POINTS = {
  agent: "agent/main.ts",
  guardian: "agent/guardian/main.ts",
  check: "agent/tools/check/job-main.ts",
  connector: "agent/connector/main.ts",
  backup: "agent/backup/main.ts",
  carrier: "agent/connector/carrier/thread.ts",
  binlog: "agent/engine/binlog-engines.ts",
  archive: "agent/backup/archive-main.ts",
};
/** Other files that shape the bundle. The last one changes with whatever npm installs. */
const BESIDE = [
  "scripts/build/agent.mjs",
  "scripts/build/options.mjs",
  "package.json",
  "node_modules/.package-lock.json",
];
/** How far a file's time may lag behind the clock. */
const CLOCK_STEP_MS = 20;

async function build() {
  const startedMs = Date.now() - CLOCK_STEP_MS;
  mkdirSync(BUNDLE, { recursive: true });
  const folder = mkdtempSync(join(BUNDLE, ".build-"));
  try {
    const { metafile } = await esbuild.build({
      ...FOR_NODE,
      entryPoints: ENTRY_POINTS,
      plugins: [binlogApart("./binlog.cjs"), listingInputs("agent")],
      outdir: folder,
      metafile: true,
    });
    const sources = Object.keys(metafile.inputs).filter((source) => !source.startsWith("node_modules/"));
    const states = [...BESIDE, ...sources].map((source) => [source, stateOf(source)]);
    // An agent that is started meanwhile finds no list, and runs from the sources.
    rmSync(SOURCES, { force: true });
    for (const name of Object.keys(ENTRY_POINTS)) renameSync(join(folder, `${name}.cjs`), join(BUNDLE, `${name}.cjs`));
    // If a source was changed meanwhile, it is unknown which state was read.
    if (sources.some((source) => statSync(join(ROOT, source)).mtimeMs >= startedMs)) return;
    writeFileSync(join(folder, "sources.json"), JSON.stringify(Object.fromEntries(states)));
    renameSync(join(folder, "sources.json"), SOURCES);
  } finally {
    rmSync(folder, { recursive: true, force: true });
  }
}

if (!isBundleFresh()) await build();
