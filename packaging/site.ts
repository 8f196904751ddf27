/** `npm run manual`: builds the manual as a site with search, and prints the path of its first page. */
import { cpSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Command } from "commander";
import { NotFetched } from "../scripts/fetch/cache.mjs";
import { fromConda } from "../scripts/fetch/conda.mjs";
import { manualFiles, tableOfContents } from "./manual.ts";
import { ROOT } from "./npm.ts";
import { CannotPackage, run, say } from "./run.ts";

const MDBOOK = "mdbook=0.5.2";
const SITE = join(ROOT, "dist", "manual");

const BOOK = `[book]
title = "Interrex"

[build]
create-missing = false
# One of them renames each README.md, but not the links to it.
use-default-preprocessors = false

[output.html]
no-section-label = true
smart-punctuation = false
fold.enable = true
print.enable = false
search.use-boolean-and = true
`;

const { mdbook } = new Command("npm run manual --")
  .description("Builds the manual as a site in dist/manual. Open it in a browser, or serve it with any web server.")
  .option("--mdbook <program>", `the mdBook that builds it (default: ${MDBOOK}, from conda-forge)`)
  .parse()
  .opts<{ mdbook?: string }>();

const book = mkdtempSync(join(tmpdir(), "interrex-manual-"));
try {
  for (const path of manualFiles()) cpSync(join(ROOT, path), join(book, "src", path));
  writeFileSync(join(book, "src", "SUMMARY.md"), tableOfContents());
  writeFileSync(join(book, "book.toml"), BOOK);
  say("Building the manual ...");
  run(mdbook ?? join(fromConda(MDBOOK), "bin", "mdbook"), ["build", book, "--dest-dir", SITE]);
  process.stdout.write(`${join(SITE, "index.html")}\n`);
} catch (error) {
  if (error instanceof NotFetched) say(`mdBook was not fetched (${error.message}): name yours with --mdbook`);
  else if (error instanceof CannotPackage) say(`npm run manual: ${error.message}`);
  else throw error;
  process.exitCode = 1;
} finally {
  rmSync(book, { recursive: true });
}
