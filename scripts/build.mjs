// Makes every bundle: npm runs this when it has installed the packages of a checkout, also of one that it fetches to install
// Interrex from git, and before it packs. Plain JavaScript: any Node from 20 on runs it.
import { createRequire } from "node:module";

const PACKING = ["pack", "publish"];

if (hasBundler()) {
  await import("./build/agent.mjs");
  await import("./build/worker.mjs");
  await import("./build/cli.mjs");
  await import("./build/notices.mjs");
} else {
  process.stderr.write("Nothing is bundled, and agents start more slowly: that needs the development packages.\n");
  // A checkout runs from its sources, but a package has nothing else.
  if (PACKING.includes(process.env.npm_command)) process.exitCode = 1;
}

function hasBundler() {
  try {
    createRequire(import.meta.url).resolve("esbuild");
    return true;
  } catch {
    return false;
  }
}
