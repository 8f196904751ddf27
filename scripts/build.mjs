// Makes every bundle: npm runs this when it has installed the packages of a checkout, also of one that it fetches to install
// Interrex from git, and before it packs.
import { createRequire } from "node:module";

const PACKING = ["pack", "publish"];

if (hasBundler()) {
  await import("./build/agent.mjs");
  await import("./build/worker.mjs");
  await import("./build/cli.mjs");
  await import("./build/notices.mjs");
} else if (PACKING.includes(process.env.npm_command)) {
  // A checkout runs from its sources, but a package has nothing else.
  process.stderr.write("Nothing can be packed without the development packages: run `npm ci` first.\n");
  process.exitCode = 1;
} else {
  process.stderr.write("Nothing is bundled, and agents start more slowly: that needs the development packages.\n");
}

function hasBundler() {
  try {
    createRequire(import.meta.url).resolve("esbuild");
    return true;
  } catch {
    return false;
  }
}
