/** Hooks with real programs. Spec: ROLE-1 */
import { chmodSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { expect, onTestFinished, test, vi } from "vitest";
import { UNOBSERVED_SERVER } from "#shared/core/member/state.ts";
import { checkHook } from "../../../agent/tools/check/hooks.ts";
import { RoleHook, computeRole } from "../../../agent/member/hooks.ts";
import { makeTempdir, listProcessesInDirectory } from "../../support/harness/tempdir.ts";
import { clocksAt, STOPPED } from "../core/builders.ts";
import { finished, give, type Member, memberPhases, observed } from "../core/member-events.ts";

const WAIT = { timeout: 20_000 };

function hookOf(script: string, timeout_ms = 60_000) {
  const directory = makeTempdir();
  onTestFinished(() => rmSync(directory, { recursive: true }));
  const program = join(directory, "my $hook");
  writeFileSync(program, `#!/bin/sh\ncd ${directory}\n${script}\n`, { mode: 0o755 });
  const outputs: string[] = [];
  const record = ({ output }: { output: string }) => outputs.push(output);
  const options = { on_role_change: program, timeout_ms, dataservice: "alpha", host: "db1" };
  const hook = new RoleHook(options, { info: record, error: record } as never);
  const failure = () => hook.withFailure(UNOBSERVED_SERVER).health.troubles[0]?.detail;
  return { directory, program, hook, outputs, failure };
}

test("the role for the first run of the role-change hook stays unknown while the agent still opens or configures its server", () => {
  const firstRole = ({ state, atMs }: Member) => computeRole(state, clocksAt(atMs), "unknown");
  expect(firstRole(memberPhases.opening())).toBe("unknown");
  const [replica, alone] = [memberPhases["closed-busy"](), memberPhases["closed-idle"]()];
  expect(firstRole(replica)).toBe("unknown");
  give(replica, finished(replica, true));
  for (const member of [replica, alone]) give(member, observed(member, { state: "unresponsive" }));
  expect([replica, alone].map(firstRole)).toEqual(["unknown", "none"]);
  give(replica, observed(replica, STOPPED));
  expect(firstRole(replica)).toBe("none");
});

test("a hook gets the role, host and epoch, but no secrets and no standard input", async () => {
  vi.stubEnv("PGPASSWORD", "secret");
  onTestFinished(() => void vi.unstubAllEnvs());
  const { hook, outputs } = hookOf('cat; echo "$* $INTERREX_HOST $INTERREX_EPOCH $PGPASSWORD"');
  hook.announce("primary", 7);
  await expect.poll(() => outputs, WAIT).toEqual(["on_role_change primary alpha db1 7"]);
});

test("of several role changes during a hook's run, only the newest triggers the next run", async () => {
  const { hook, outputs, directory } = hookOf(
    "echo $2 >> begun; until [ -e go ]; do sleep 0.05; done; echo $INTERREX_PREVIOUS_ROLE $INTERREX_ROLE",
  );
  for (const role of ["replica", "none", "primary", "none", "primary"] as const) {
    hook.announce(role, 1);
    await new Promise(setImmediate);
  }
  writeFileSync(join(directory, "go"), "");
  await expect.poll(() => outputs, WAIT).toEqual(["unknown replica", "replica primary"]);
  expect(readFileSync(join(directory, "begun"), "utf8")).toBe("replica\nprimary\n");
});

test("a hook that times out is killed with its whole process group", async () => {
  const { hook, failure, directory } = hookOf("trap '' TERM; sleep 600 & sleep 600", 500);
  hook.announce("primary", 1);
  await expect.poll(failure, WAIT).toBe("role primary: timed out");
  await expect.poll(() => listProcessesInDirectory(directory), WAIT).toEqual([]);
});

test("a hook's failure is reported until a run succeeds, and only the end of its output is logged", async () => {
  const { hook, failure, outputs } = hookOf("seq 100000; [ $2 = replica ]");
  hook.announce("none", 1);
  await expect.poll(failure, WAIT).toBe("role none: exit status 1");
  expect(outputs[0]).toMatch(/^.{1994}100000$/s);
  hook.announce("replica", 1);
  await expect.poll(failure, WAIT).toBeUndefined();
});

test("--check warns of a hook program that cannot run, or that other accounts may change", async () => {
  const { program, directory } = hookOf("");
  expect((await checkHook(program)).level).toBe("ok");
  expect((await checkHook(`${program} --flag`)).found).toContain("ENOENT");
  expect((await checkHook(directory)).found).toContain("is not a file");
  chmodSync(directory, 0o777);
  expect((await checkHook(program)).found).toContain(`another account may change ${directory},`);
  chmodSync(program, 0o644);
  expect((await checkHook(program)).found).toContain("EACCES");
});
