/** When the lease firewall of a dead server is removed. */
import { spawnSync } from "node:child_process";
import { chmodSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, expect, test } from "vitest";

const AGENT = new URL("../../../../agent/", import.meta.url).href;
/** A server that says more than its client will read, and tells its port and then that it has said it. */
const TALKATIVE = `
  const server = require("node:net").createServer((socket) => {
    socket.write(Buffer.alloc(16 << 20));
    setTimeout(() => console.log("said"), 200);
  });
  server.listen(0, "127.0.0.1", () => console.log(server.address().port));
`;
const PROGRAM = `
  import { spawn } from "node:child_process";
  import { once } from "node:events";
  import { connect } from "node:net";
  import { readClocks } from "${AGENT}os/clocks.ts";
  import { LeaseFirewall } from "${AGENT}member/firewall/lease-firewall.ts";
  import { countOrphans } from "${AGENT}member/firewall/listeners.ts";
  const server = spawn(process.execPath, ["-e", ${JSON.stringify(TALKATIVE)}], { stdio: ["ignore", "pipe", "inherit"] });
  const port = Number(String(await once(server.stdout, "data")));
  const client = connect(port, "127.0.0.1").pause().on("error", () => {});
  await once(server.stdout, "data");
  server.kill("SIGKILL");
  await once(server, "exit");
  const before = countOrphans(port);
  setTimeout(() => client.destroy(), 1_000);
  const { ok } = await new LeaseFirewall({ table: "interrex_test", port }, readClocks).set({ kind: "none" });
  console.log(JSON.stringify({ before, ok, after: countOrphans(port) }));
  process.exit();
`;

let directory: string;
beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), "interrex-firewall-"));
  // Takes whatever it is told: what the kernel makes of it is tried elsewhere.
  writeFileSync(join(directory, "nft"), "#!/bin/sh\nwhile read -r line; do :; done\n");
  chmodSync(join(directory, "nft"), 0o755);
});
afterEach(() => rmSync(directory, { recursive: true, force: true }));

// Spec: KERNEL-2
test("a dead server's firewall is removed only when its sockets have no unsent data", () => {
  const env = { ...process.env, PATH: `${directory}:${process.env["PATH"]}` };
  const program = ["--no-warnings", "--input-type=module", "-e", PROGRAM];
  const { stdout, stderr } = spawnSync(process.execPath, program, { encoding: "utf8", timeout: 20_000, env });
  expect(stderr).toBe("");
  expect(JSON.parse(stdout)).toEqual({ before: 1, ok: true, after: 0 });
});
