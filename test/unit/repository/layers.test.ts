/** Which folder may import which. */
import { globSync, readFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { expect, test } from "vitest";
import { ROOT } from "../../support/runner/suites.ts";

/**
 * Each row is a folder and its layers, the lowest first. A layer imports only from those before it. Layers that are joined
 * by `|` do not import each other. A file belongs to the longest path of a row that it begins with, or is not affected
 * by that row. But some row of its folder must have it.
 */
const LAYERS: [folder: string, layers: string][] = [
  ["", "shared  agent|worker|cli|test/sim/simulator  selfhost|worker/web  test/support/harness  scripts/demo|test"],
  ["", "shared  agent|worker|test/sim/simulator|worker/web"],
  ["", "shared  scripts  packaging  test  scripts/demo"],
  ["", "cli|worker"],
  ["", "shared/core|cli"],
  ["", "shared/core|worker/web"],
  ["", "shared/net/stream-text.ts  shared/net|worker"],
  ["", "shared/io|worker"],
  ["", "shared/core/cluster|agent"],
  // Planted faults are hunted in a copy that has only shared/ and test/sim/simulator/ beside these tests.
  ["", "test/unit/core|test/unit/domain|agent|worker|cli  worker/web"],
  ["", "test/unit/core|test/unit/domain|test/support/harness"],
  ["shared/", "domain  core|protocol|net|x509"],
  ["shared/", "io  net"],
  ["shared/core/", "cluster|member"],
  ["shared/core/", "connector  member  shell|cluster"],
  [
    "shared/core/cluster/",
    "state  identity  members  lease  coordinators  durability  defects  jobs  operations  failover  watch|config|upgrade  requests  reply  problems  views|record-poll.ts|invariants.ts  step.ts  shell.ts|accepted-commands.ts",
  ],
  ["", "selfhost/runtime|agent"],
  ["worker/", "rpc-result.ts  auth|webhooks  object  http  http/routes  index.ts  describe-api.ts|web"],
  ["worker/", "incidents  http"],
  ["agent/", "os|migrations.ts  process  engine  guardian  backup|connector  member  tools|main.ts"],
  ["agent/", "os  config  guardian  backup|connector"],
  ["agent/", "config  member"],
  ["agent/engine/", "binlog|postgres  options.ts  registry.ts"],
  ["agent/backup/", "driver.ts  binlog|postgres  mariadb|mysql  backups.ts"],
  ["agent/engine/", "supervisor.ts  binlog  mariadb|mysql"],
  ["agent/engine/", "postgres|mariadb|mysql"],
  [
    "agent/engine/postgres/",
    "options.ts  files  host  connection  wal  archive  server  probe  replication  check/remedies.ts|check/hba.ts  config  rebuild  conditions.ts  check  upgrade|watcher.ts|configuration-source.ts  driver.ts",
  ],
];

function importsOf(file: string, { withTypes = true } = {}): string[] {
  const source = readFileSync(join(ROOT, file), "utf8");
  const specifiers = (withTypes ? source : source.replaceAll(/^(?:im|ex)port type [*{][^;]*;/gm, "")).matchAll(
    /(?:from |import\()"([.#][^"]+)"/g,
  );
  return [...specifiers].map(([, path = ""]) => (path.startsWith("#") ? path.slice(1) : join(dirname(file), path)));
}

const FILES = globSync("{agent,cli,packaging,scripts,selfhost,shared,test,worker}/**/*.{ts,tsx,mjs}", { cwd: ROOT });
const IMPORTS = FILES.flatMap((file) => importsOf(file).map((imported) => ({ file, imported })));

function parseRow(folder: string, row: string) {
  const layers = row
    .split(/ +/)
    .flatMap((layer, rank) => layer.split("|").map((name) => ({ path: folder + name, rank })))
    .toSorted((a, b) => b.path.length - a.path.length);
  const layerOf = (file: string) => layers.find(({ path }) => `${file}/`.startsWith(`${path}/`));
  return { layers, layerOf };
}

/** The rows of these folders only keep the engines apart. Their files have their layers in `agent/`. */
const ENGINE_FOLDERS = new Set(["agent/engine/", "agent/backup/"]);
const FOLDERS = [...Map.groupBy(LAYERS, ([folder]) => folder)].filter(([folder]) => !ENGINE_FOLDERS.has(folder));

test.each(FOLDERS)("every file in '%s' has a layer", (folder, rows) => {
  const parsed = rows.map(([, row]) => parseRow(folder, row));
  const own = FILES.filter((file) => file.startsWith(folder));
  expect(own.filter((file) => !parsed.some(({ layerOf }) => layerOf(file)))).toEqual([]);
});

test.each(LAYERS)("imports in '%s' follow the layer order %s", (folder, row) => {
  const { layers, layerOf } = parseRow(folder, row);
  const upwards = IMPORTS.filter(({ file, imported }) => {
    const [from, to] = [layerOf(file), layerOf(imported)];
    return from && to && from !== to && to.rank >= from.rank;
  });
  expect(upwards).toEqual([]);
  const empty = layers.filter(
    (layer) => !IMPORTS.some(({ file, imported }) => [file, imported].map(layerOf).includes(layer)),
  );
  expect(empty).toEqual([]);
});

test.each(["shared/", "agent/"])("%s has no import cycle, not even of types", (folder) => {
  let left = IMPORTS.filter(({ file }) => file.startsWith(folder));
  // An import is in no ring if its file is not imported, or the imported file imports nothing.
  for (let before = Infinity; left.length < before;) {
    before = left.length;
    const [importing, imported] = [new Set(left.map(({ file }) => file)), new Set(left.map((each) => each.imported))];
    left = left.filter((each) => imported.has(each.file) && importing.has(each.imported));
  }
  expect(left).toEqual([]);
});

test.each([
  ["agent/main.ts", /^agent\/(?:connector|backup|tools)\//],
  ["agent/connector/main.ts", /^agent\/(?:config|member)\/|^shared\/protocol\/|^shared\/domain\/wire\/(?!limits)/],
  ["shared/core/cluster/step.ts", /^shared\/domain\/wire\/(?!limits)/],
])("%s loads nothing of %s, not even on demand", (entry, forbidden) => {
  const loaded = new Set([entry]);
  for (const file of loaded) for (const imported of importsOf(file, { withTypes: false })) loaded.add(imported);
  expect([...loaded].filter((file) => forbidden.test(file))).toEqual([]);
});

test("the repository has at most ten top-level folders", () => {
  const folders = globSync("*/", { cwd: ROOT }).filter((name) => !["coverage", "dist", "node_modules"].includes(name));
  expect(folders.length).toBeLessThanOrEqual(10);
});
