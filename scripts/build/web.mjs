/**
 * Bundles the status page into dist/web/page.js: a module with the text of the page, and with the policy that lets a
 * browser run its own script and style and nothing else. Does nothing when the bundle is newer than everything it was made
 * from. Plain JavaScript: `node scripts/build/web.mjs`.
 */
import { createHash } from "node:crypto";
import { join } from "node:path";
import * as esbuild from "esbuild";
import { ROOT } from "../bundled.mjs";
import { isNewer, listingInputs, writeWhole } from "./options.mjs";

const SOURCES = [
  "worker/web",
  "shared/domain",
  "shared/protocol",
  "cli/render",
  "shared/net/stream-text.ts",
  "package-lock.json",
  "scripts/build",
];
const PAGE = join(ROOT, "dist", "web", "page.js");

async function build() {
  const { outputFiles } = await esbuild.build({
    absWorkingDir: ROOT,
    entryPoints: ["worker/web/main.tsx", "worker/web/style.css"],
    outdir: "dist/web",
    write: false,
    bundle: true,
    minify: true,
    format: "iife",
    target: ["es2022", "chrome111", "firefox113", "safari16.4"],
    jsx: "automatic",
    jsxImportSource: "hono/jsx/dom",
    tsconfigRaw: {},
    legalComments: "none",
    plugins: [listingInputs("web")],
    logLevel: "warning",
  });
  const textOf = (name) => outputFiles.find(({ path }) => path.endsWith(name)).text.trim();
  const [script, style] = [textOf("main.js"), textOf("style.css")];
  const policy = [
    "default-src 'none'",
    `script-src '${hashOf(script)}'`,
    `style-src '${hashOf(style)}'`,
    "img-src data:",
    "connect-src 'self'",
    "base-uri 'none'",
    "form-action 'none'",
    "frame-ancestors 'none'",
  ].join("; ");
  const exported = { PAGE: pageOf(script, style), POLICY: policy };
  const lines = Object.entries(exported).map(([name, text]) => `export const ${name} = ${JSON.stringify(text)};\n`);
  writeWhole(PAGE, lines.join(""));
}

function hashOf(text) {
  return `sha256-${createHash("sha256").update(text).digest("base64")}`;
}

function pageOf(script, style) {
  return `<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta name="color-scheme" content="light dark">
<title>Interrex</title>
<link rel="icon" href="data:,">
<style>${style}</style>
<div id="page"><noscript>This page needs JavaScript. In a terminal, <code>rex ls</code> shows the same.</noscript></div>
<script>${script}</script>
</html>
`;
}

if (
  !(await isNewer(
    PAGE,
    SOURCES.map((source) => join(ROOT, source)),
  ))
)
  await build();
