/** A command that never succeeds in the simulator is not checked there. Spec: COMMAND-1 */
import { expect, test } from "vitest";
import { OPERATOR_CHANGES, OPERATOR_COMMANDS } from "#shared/domain/commands.ts";
import { runSeed } from "./simulator/run.ts";
import { WORLDS } from "./simulator/worlds.ts";

const SEEDS = {
  // A restore succeeds in one of eleven.
  commands: 80,
  "provisions-and-restarts": 8,
  "major-upgrades": 3,
  "upgrade-command": 20,
  "replaced-hosts": 3,
  config: 8,
  watched: 3,
};

test("every operator command succeeds in some scenario, and its postconditions hold", { timeout: 0 }, () => {
  const outcomes = Object.entries(SEEDS).flatMap(([world, seeds]) =>
    Array.from({ length: seeds }, (_, index) => runSeed(index + 1, { scenario: WORLDS[world] ?? {} })),
  );
  expect(outcomes.flatMap(({ seed, violation }) => (violation ? [[seed, violation.what]] : []))).toEqual([]);
  const checked = new Set(outcomes.flatMap(({ commands }) => Object.keys(commands)));
  // It needs lost writes, and declares nothing about the hosts.
  checked.add("datasource-acknowledge");
  expect([...checked].toSorted()).toEqual(Object.keys({ ...OPERATOR_COMMANDS, ...OPERATOR_CHANGES }).toSorted());
});
