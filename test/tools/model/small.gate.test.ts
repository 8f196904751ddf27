/** The models within their small bounds, and the command that runs them. */
import { spawnSync } from "node:child_process";
import { describe, expect, onTestFinished, test } from "vitest";
import { readModel, ROOT } from "./source.ts";
import { compile, listMissingPrograms } from "./spin.ts";
import { describeModels } from "./suite.ts";

describeModels("small");

function runModel(args: string[], env = process.env): { status: number | null; stdout: string; stderr: string } {
  return spawnSync(process.execPath, ["test/tools/model/main.ts", ...args], { cwd: ROOT, env, encoding: "utf8" });
}

describe.skipIf(listMissingPrograms().length > 0)("with the model checker spin", { timeout: 120_000 }, () => {
  test("a search that reaches its depth limit is not exhaustive", async () => {
    const verifier = await compile(readModel("release"));
    onTestFinished(() => verifier.close());
    expect(await verifier.search({}, { depthLimit: 10 })).toMatchObject({ kind: "incomplete" });
  });

  test("--without and --trace print a counterexample as steps", () => {
    const { status, stdout } = runModel(["--without", "holdsBackPromotion", "--trace"]);
    expect(status).toBe(0);
    expect(stdout).toMatch(/db0 releases epoch 1[^]+the successor opens[^]+G9: [^]+1 of 1 as expected/);
  });
});

test.for([
  [[], "sudo apt-get install spin gcc"],
  [["raft"], 'There is no model "raft"'],
  [["--without", "TLS-1"], 'No rule "TLS-1" can be removed'],
  [["lease", "--set", "members=5"], "members must be from 2 to 3"],
  [["--fast"], "--help"],
] as const)(
  "the model-checking command with %j and without spin on PATH says: %s",
  { timeout: 60_000 },
  ([args, message]) => {
    const { status, stderr } = runModel([...args], { PATH: "" });
    expect(stderr).toContain(message);
    expect(status).toBe(2);
  },
);
