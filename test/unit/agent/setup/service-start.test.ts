/** `systemctl start` of a server's unit. Spec: SERVICE-3 */
import { spawn } from "node:child_process";
import { copyFileSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { OrderFiles } from "../../../../agent/member/service/order.ts";
import { thisHost } from "../../../../agent/tools/setup/host.ts";
import { runServiceCommand } from "../../../../agent/tools/setup/service.ts";

test("starting the server's service does not fail when a short-lived process, such as `postgres -C`, exits before the server starts", async () => {
  const directory = mkdtempSync(join(tmpdir(), "interrex-service-"));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  writeFileSync(
    join(directory, "agent.toml"),
    `state_directory = "${directory}"\n[server]\ndata_directory = "${directory}"\n`,
  );
  copyFileSync("/bin/sleep", join(directory, "postgres"));
  spawn(join(directory, "postgres"), ["0.5"], { cwd: directory });
  // The agent answers at the first line of progress, which comes after a second.
  const host = { ...thisHost(""), configuration: directory, write: () => new OrderFiles(directory).answer("start") };
  await expect(runServiceCommand(host, "start")).resolves.toBeUndefined();
});
