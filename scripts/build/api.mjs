/**
 * Writes dist/web/api.js: a module with the texts of /openapi.json and /docs. Does nothing when it is newer than
 * everything it was made from. Plain JavaScript: `node scripts/build/api.mjs`.
 */
import { createRequire } from "node:module";
import { join } from "node:path";
import { compileFunction } from "node:vm";
import * as esbuild from "esbuild";
import { ROOT } from "../bundled.mjs";
import { isNewer, writeWhole } from "./options.mjs";
// The status page is a part of the Worker.
import "./web.mjs";

const SOURCES = ["worker", "shared", "package-lock.json", "scripts/build"].map((source) => join(ROOT, source));
const OUT = join(ROOT, "dist", "web", "api.js");

/** Loads the Worker in Node, only to list its routes. That needs neither the platform nor the pages. */
async function build() {
  const absent = {
    "cloudflare:workers": { DurableObject: Object },
    "cloudflare:sockets": {},
    "#status-page": {},
    "#api-pages": {},
  };
  const { outputFiles } = await esbuild.build({
    absWorkingDir: ROOT,
    entryPoints: ["worker/describe-api.ts"],
    write: false,
    bundle: true,
    platform: "node",
    target: "node26",
    tsconfigRaw: {},
    external: Object.keys(absent),
    logLevel: "warning",
  });
  const [loaded, load] = [{}, createRequire(import.meta.url)];
  compileFunction(outputFiles[0].text, ["module", "require"])(loaded, (name) => absent[name] ?? load(name));
  const texts = Object.entries(loaded.exports.default);
  writeWhole(OUT, texts.map(([name, text]) => `export const ${name} = ${JSON.stringify(text)};\n`).join(""));
}

if (!(await isNewer(OUT, SOURCES))) await build();
