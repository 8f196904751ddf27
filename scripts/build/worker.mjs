/**
 * Bundles the Worker into dist/worker/index.js, for self-hosting. Does nothing if the bundle is newer than all its
 * sources. Plain JavaScript: `node scripts/build/worker.mjs`.
 */
import { mkdir, mkdtemp, rename, rm } from "node:fs/promises";
import { join } from "node:path";
import * as esbuild from "esbuild";
import { ROOT } from "../bundled.mjs";
import { isNewer, listingInputs } from "./options.mjs";
// The pages are a part of the Worker.
import "./api.mjs";

const SOURCES = ["worker", "shared", "dist/web", "package-lock.json", "scripts/build"];
const OUT = join(ROOT, "dist", "worker");

/** Builds in another folder first, so that no process can read half a bundle. */
async function build() {
  await mkdir(OUT, { recursive: true });
  const folder = await mkdtemp(join(OUT, ".build-"));
  try {
    await esbuild.build({
      absWorkingDir: ROOT,
      entryPoints: { index: "worker/index.ts" },
      outdir: folder,
      bundle: true,
      format: "esm",
      target: "es2024",
      tsconfigRaw: {},
      platform: "neutral",
      mainFields: ["module", "main"],
      conditions: ["workerd", "worker"],
      // workerd provides these modules.
      external: ["cloudflare:*", "node:*"],
      minifyWhitespace: true,
      lineLimit: 120,
      plugins: [listingInputs("worker")],
      logLevel: "warning",
    });
    await rename(join(folder, "index.js"), join(OUT, "index.js"));
  } finally {
    await rm(folder, { recursive: true, force: true });
  }
}

if (
  !(await isNewer(
    join(OUT, "index.js"),
    SOURCES.map((source) => join(ROOT, source)),
  ))
)
  await build();
