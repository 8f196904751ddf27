/** The agent's bundle is run only as long as it says what the sources say. */
import { execFileSync, spawnSync } from "node:child_process";
import { copyFileSync, mkdirSync, mkdtempSync, rmSync, statSync, utimesSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";
import { afterEach, beforeEach, describe, expect, test } from "vitest";

interface Bundled {
  isBundleFresh: () => boolean;
  stateOf: (source: string) => string | null;
}

const MODULE = new URL("../../../../scripts/bundled.mjs", import.meta.url).pathname;
const REX = new URL("../../../../cli/rex.mjs", import.meta.url).pathname;
const SOURCES = ["agent/main.ts", "shared/lease.ts"];

let root: string;

beforeEach(() => {
  root = mkdtempSync(join(tmpdir(), "interrex-bundled-"));
});

afterEach(() => {
  rmSync(root, { recursive: true, force: true });
});

function write(path: string, text: string): void {
  mkdirSync(dirname(join(root, path)), { recursive: true });
  writeFileSync(join(root, path), text);
}

/** Another checkout, with a bundle that was made from its sources. */
async function checkout(): Promise<Bundled> {
  for (const source of SOURCES) write(source, "one");
  mkdirSync(join(root, "scripts"));
  copyFileSync(MODULE, join(root, "scripts", "bundled.mjs"));
  const bundled = (await import(join(root, "scripts", "bundled.mjs"))) as Bundled;
  const states = SOURCES.map((source) => [source, bundled.stateOf(source)]);
  write("dist/agent/sources.json", JSON.stringify(Object.fromEntries(states)));
  return bundled;
}

describe("the agent's built bundle", () => {
  test("counts as up to date until a source file changes, even if the file gets an older timestamp", async () => {
    const { isBundleFresh } = await checkout();
    expect(isBundleFresh()).toBe(true);
    write("shared/lease.ts", "two");
    utimesSync(join(root, "shared/lease.ts"), 1, 1);
    expect(isBundleFresh()).toBe(false);
  });

  test("counts as outdated if a source file or the list of sources is missing", async () => {
    const { isBundleFresh } = await checkout();
    rmSync(join(root, "shared/lease.ts"));
    expect(isBundleFresh()).toBe(false);
    rmSync(join(root, "dist/agent/sources.json"));
    expect(isBundleFresh()).toBe(false);
  });

  test("counts as up to date if it is installed without its sources", async () => {
    const { isBundleFresh } = await checkout();
    for (const source of SOURCES) rmSync(join(root, source));
    expect(isBundleFresh()).toBe(true);
  });
});

test("the agent's bundle stays under 2 MB, which it would exceed if `import { z }` pulled in all of zod", () => {
  execFileSync(process.execPath, [new URL("../../../../scripts/build/agent.mjs", import.meta.url).pathname]);
  const { size } = statSync(new URL("../../../../dist/agent/agent.cjs", import.meta.url));
  // The agent has 1.6 MB, and the rest of zod 0.6 MB.
  expect(size).toBeLessThan(2_000_000);
});

test.each([
  ["", "cannot be read (ENOENT)"],
  ['dataservice = "alpha"\nhots = "db1"\n', "did you mean host?"],
])(
  "the agent reports the same error for the invalid configuration %j, whether it runs from its bundle or from its sources",
  (text, complaint) => {
    const config = join(root, "agent.toml");
    if (text !== "") writeFileSync(config, text);
    const run = (words: string[]) => {
      const { status, stdout, stderr } = spawnSync(process.execPath, [REX, ...words], { encoding: "utf8" });
      return { status, stdout, stderr };
    };
    const said = run(["agent", "--config", config]);
    expect(said).toMatchObject({ status: 1, stdout: "" });
    expect(said.stderr).toContain(complaint);
    // Written in another way, it is the console that reads the words.
    expect(run(["agent", `--config=${config}`])).toEqual(said);
  },
);
