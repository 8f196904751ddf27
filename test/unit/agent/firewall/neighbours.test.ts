/** Whether others listen on the server's port, at another address. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { copyFileSync, mkdtempSync, rmSync } from "node:fs";
import { createServer, type AddressInfo, type Server } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { isPortShared } from "../../../../agent/member/firewall/find.ts";

async function listening(port: number, host: string): Promise<Server> {
  const server = createServer().listen(port, host);
  onTestFinished(() => void server.close());
  await once(server, "listening");
  return server;
}

// Spec: KERNEL-5
test("the server's port counts as shared if another program listens on it at another address, but not if only the server does", async () => {
  const directory = mkdtempSync(join(tmpdir(), "interrex-neighbours-"));
  onTestFinished(() => rmSync(directory, { recursive: true, force: true }));
  const own = await listening(0, "127.0.0.1");
  const { port } = own.address() as AddressInfo;
  expect(isPortShared(port, directory)).toBe(true);

  // A process that must be taken for the server, and holds the same socket.
  const program = join(directory, "postgres");
  copyFileSync("/bin/sleep", program);
  const { fd } = (own as unknown as { _handle: { fd: number } })._handle;
  const server = spawn(program, ["60"], { cwd: directory, stdio: ["ignore", "ignore", "ignore", fd] });
  onTestFinished(() => void server.kill("SIGKILL"));
  await once(server, "spawn");
  expect(isPortShared(port, directory)).toBe(false);

  await listening(port, "127.0.0.2");
  expect(isPortShared(port, directory)).toBe(true);
});
