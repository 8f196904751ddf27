/** What the bundles have in common. */
import { mkdirSync, renameSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { ROOT } from "../bundled.mjs";
import { readdir, stat } from "node:fs/promises";

/** Options for esbuild; the result is for every Node that package.json allows. */
export const FOR_NODE = {
  absWorkingDir: ROOT,
  bundle: true,
  platform: "node",
  target: "node26",
  tsconfigRaw: {},
  // A module of Node's that is imported makes everything that it can offer; one that is required does not.
  format: "cjs",
  outExtension: { ".js": ".cjs" },
  define: { "import.meta.url": "moduleUrl" },
  banner: { js: 'const moduleUrl = require("node:url").pathToFileURL(__filename).href;' },
  external: ["pg-native"],
  // Node keeps the text in memory. Names stay, for the traces of errors.
  minifyWhitespace: true,
  lineLimit: 120,
  logLevel: "warning",
};

/**
 * The engines of MariaDB and MySQL, with their client library, are a bundle of their own: only agents that need it load it. `path`: where it
 * is, from the bundle that is being made.
 */
export function binlogApart(path) {
  const resolve = ({ kind }) => (kind === "dynamic-import" ? { path, external: true } : null);
  return { name: "binlog", setup: (build) => build.onResolve({ filter: /\/binlog-engines\.ts$/ }, resolve) };
}

/** For each build, a list of the npm packages that it has read, by their folders. */
export const INPUTS = join(ROOT, "dist", "inputs");

/** Writes that list, from which the licence notices are made. */
export function listingInputs(name) {
  const setup = (build) => {
    build.initialOptions.metafile = true;
    build.onEnd(({ metafile }) => {
      if (!metafile) return;
      const folders = Object.keys(metafile.inputs).flatMap(
        (path) => /^.*node_modules\/(?:@[^/]+\/)?[^/]+/.exec(path) ?? [],
      );
      writeWhole(join(INPUTS, `${name}.json`), JSON.stringify([...new Set(folders)]));
    });
  };
  return { name: "inputs", setup };
}

/** No process can read half of the file. */
export function writeWhole(path, content) {
  mkdirSync(dirname(path), { recursive: true });
  const unfinished = `${path}.${process.pid}`;
  writeFileSync(unfinished, content);
  renameSync(unfinished, path);
}

/** Whether the file at `path` is there, and newer than all that is below `sources`. */
export async function isNewer(path, sources) {
  const built = await stat(path).catch(() => null);
  return built !== null && built.mtimeMs > Math.max(...(await Promise.all(sources.map(newest))));
}

/** The newest modification time below `path`, in milliseconds. */
async function newest(path) {
  const { mtimeMs } = await stat(path);
  const entries = await readdir(path, { withFileTypes: true }).catch(() => []);
  const times = await Promise.all(entries.map((entry) => newest(join(path, entry.name))));
  return Math.max(mtimeMs, ...times);
}
