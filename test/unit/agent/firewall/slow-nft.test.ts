/** The removal of a lease firewall on a host that is so busy that `nft` takes seconds. */
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, expect, test, vi } from "vitest";

const directory = mkdtempSync(join(tmpdir(), "interrex-slow-nft-"));
const TABLE = "interrex_alpha_db1_5432";

// The module reads the path when it is loaded. This program stands for nft, and keeps the last script that it has run.
vi.stubEnv("PATH", `${directory}:${process.env["PATH"]}`);
const program = `#!/bin/sh\nsleep 1.2\ncat > ${directory}/script\necho 'table inet ${TABLE}'\n`;
writeFileSync(join(directory, "nft"), program, { mode: 0o755 });
const { planRemoveFirewall } = await import("../../../../agent/tools/setup/stop-agent.ts");

afterAll(() => {
  vi.unstubAllEnvs();
  rmSync(directory, { recursive: true, force: true });
});

test("removing the agent also removes the rules that would close the server's port, even if nft is slow", async () => {
  const changes = await planRemoveFirewall(TABLE, directory);
  expect(changes).toHaveLength(1);
  await changes[0]?.apply();
  expect(readFileSync(join(directory, "script"), "utf8")).toContain(`delete table inet ${TABLE}`);
});
