/** A tethered program does not outlive an agent that is killed. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { isAlive } from "../../../../agent/os/processes.ts";

const OS = new URL("../../../../agent/os/", import.meta.url).href;

test.each([
  ["KILL", ""],
  ["QUIT", "in order\n"],
])("a program that is tied to its agent's lifetime gets SIG%s when the agent is killed", async (signal, note) => {
  const directory = mkdtempSync(join(tmpdir(), "interrex-tether-"));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  const script =
    "ulimit -c 0; exec 2>/dev/null; trap 'echo in order >note; exit' QUIT; : >note; echo $$; while :; do sleep 1; done";
  const program = `
    import { Deadline } from "${OS}deadline.ts";
    import { run } from "${OS}programs.ts";
    import { tethered } from "${OS}tether.ts";
    const { path, args, stdin } = tethered(["sh", "-c", ${JSON.stringify(script)}], "${signal}");
    await run({ command: () => ({ file: path, args }), stdin, stdout: 1, deadline: new Deadline(60_000) });`;
  const agent = spawn(process.execPath, ["--input-type=module", "-e", program], { cwd: directory });
  const pid = Number(String(await once(agent.stdout, "data")));
  expect(isAlive(pid)).toBe(true);
  agent.kill("SIGKILL");
  await expect.poll(() => isAlive(pid), { timeout: 10_000 }).toBe(false);
  expect(readFileSync(join(directory, "note"), "utf8")).toBe(note);
});
