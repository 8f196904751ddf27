/**
 * A standby whose operator has it fetch log from an archive: a freeze must keep it from that command too, or the position
 * is not final. Version 13 reads the setting at a start alone, so that one which somebody else has started refuses.
 */
import { afterAll, beforeAll, expect, test } from "vitest";
import type { EngineOutcome } from "../../../agent/engine/engine.ts";
import { launchServer } from "../../support/harness/server.ts";
import { Replicated, STEP_MS, type Node } from "./replicated.ts";
import { server } from "../../support/servers/servers.ts";

/** Whether the server changes the setting while it runs. */
const canReload = server.major >= 14;
const COMMAND = "/bin/false %f %p";

let cluster: Replicated;
let node: Node;

beforeAll(async () => {
  cluster = await Replicated.make(server, { count: 1, settings: () => [`restore_command = '${COMMAND}'`] });
  node = cluster.node(0);
});

afterAll(async () => {
  await cluster.remove();
});

/** Whether `--check` has nothing against the command; versions that can change it at any time are not asked. */
async function isAccepted(): Promise<boolean> {
  const checks = await node.engine.check();
  return checks.every(({ name, ok }) => name !== "restore_command" || ok);
}

const codeOf = (outcome: EngineOutcome) => (outcome.ok ? "ok" : outcome.code);

// Spec: FREEZE-2
test("a standby with a restore_command can be frozen if the agent started it, and from PostgreSQL 14 on also if it was started by hand", async () => {
  await launchServer(node.member, cluster);
  expect(await isAccepted()).toBe(canReload);
  expect(codeOf(await node.engine.freeze(STEP_MS))).toBe(canReload ? "ok" : "restore-command-active");
  expect(codeOf(await cluster.fence(node))).toBe("ok");
  expect(codeOf(await node.engine.start(STEP_MS))).toBe("ok");
  expect(await isAccepted()).toBe(true);
  expect(codeOf(await node.engine.freeze(STEP_MS))).toBe("ok");
});
