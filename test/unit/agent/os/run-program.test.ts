/** Programs of the server's that cannot be killed. */
import { execFileSync } from "node:child_process";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, test } from "vitest";

const AGENT = new URL("../../../../agent/", import.meta.url).href;
const PROGRAM_MS = 20_000;
const NOBODY = 65_534;

/** What `run` says of a shell script. Once that has said its first word, the process that runs it is nobody's. */
function endOf(script: string, deadlineMs: number): { ok: boolean; how: string; output: string } {
  const directory = mkdtempSync(join(tmpdir(), "interrex-run-"));
  const wait = join(directory, "wait");
  writeFileSync(wait, "");
  const program = `
    import { rmSync } from "node:fs";
    const { run } = await import("${AGENT}os/programs.ts");
    const { Deadline } = await import("${AGENT}os/deadline.ts");
    const args = ["-c", ${JSON.stringify(script)}];
    const onOutput = () => {
      if (process.getuid() !== 0) return;
      rmSync("${wait}");
      process.setuid(${NOBODY});
    };
    const command = () => ({ file: "/bin/sh", args, env: { PATH: process.env.PATH, WAIT: "${wait}" } });
    const end = await run({ command, workingDirectory: "/", onOutput, deadline: new Deadline(${deadlineMs}) });
    process.stdout.write(JSON.stringify(end));`;
  let pid = 0;
  try {
    const words = ["--no-warnings", "--input-type=module", "-e", program];
    const end = JSON.parse(execFileSync(process.execPath, words, { encoding: "utf8", timeout: PROGRAM_MS })) as {
      ok: boolean;
      how: string;
      output: string;
    };
    pid = Number.parseInt(end.output, 10);
    return end;
  } finally {
    if (pid > 0) process.kill(pid, "SIGKILL");
    rmSync(directory, { recursive: true });
  }
}

// Only root can start a program that the agent may not kill.
test.runIf(process.getuid?.() === 0)(
  "a background process that a program has left under another account is not killed",
  () => {
    const end = endOf(`sleep 60 >/dev/null 2>&1 & echo $!; while [ -e "$WAIT" ]; do sleep 0.01; done`, PROGRAM_MS);
    expect(end).toMatchObject({ ok: true, how: "exit status 0" });
  },
);

test.runIf(process.getuid?.() === 0)(
  "a program that cannot be killed at its deadline is reported, and no longer waited for",
  () => {
    const end = endOf(`echo $$; exec sleep 60`, 2_000);
    expect(end).toMatchObject({
      ok: false,
      how: `process ${end.output.trim()} does not end, even by SIGKILL`,
      output: end.output,
    });
  },
);
