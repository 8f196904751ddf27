/** The simulator's command: what it can be asked for, and what it says to the rest. */
import { spawnSync } from "node:child_process";
import { fileURLToPath } from "node:url";
import { expect, test } from "vitest";
import { WORLDS } from "./simulator/worlds.ts";

const MAIN = fileURLToPath(new URL("simulator/main.ts", import.meta.url));
const simulate = (...options: string[]) => spawnSync(process.execPath, [MAIN, ...options], { encoding: "utf8" });

test("the simulator runs a seed in the scenario given by --world, and prints its name", () => {
  const { status, stdout } = simulate("--world", "copies", "--seed", "3", "--once", "--trace");
  expect(status).toBe(0);
  expect(stdout).toContain("fault agent-cloned");
  expect(stdout).toContain("1 seeds from 3 in copies, each once: 0 failed");
});

test.each(["nowhere", "toString", ""])("the simulator rejects --world '%s', and lists the valid names", (name) => {
  const { status, stdout, stderr } = simulate("--world", name);
  expect(status).toBe(2);
  expect(stdout).toBe("");
  for (const world of Object.keys(WORLDS)) expect(stderr).toContain(world);
});

test("every scenario name consists of lower-case letters and hyphens", () => {
  for (const world of Object.keys(WORLDS)) expect(world).toMatch(/^[a-z][a-z-]*$/);
});

test("the simulator's --help lists all scenarios", () => {
  const { status, stdout } = simulate("--help");
  expect(status).toBe(0);
  for (const world of Object.keys(WORLDS)) expect(stdout).toContain(world);
});
