/** Spec: PROC-1 */
import { execFile } from "node:child_process";
import { promisify } from "node:util";
import { expect, onTestFinished, test, vi } from "vitest";
import { POSTGRES_PROTOCOL } from "../../../../agent/connector/protocol/postgres.ts";
import { faultCount, surviveFaults } from "../../../../agent/process/faults.ts";
import { route, Stage, startup } from "./peers.ts";

test("an error in one session's parser closes both its sides, and no other session", async () => {
  const stage = new Stage();
  onTestFinished(() => stage.close());
  const error = vi.fn();
  surviveFaults({ error });
  onTestFinished(() => void process.off("uncaughtException", process.listeners("uncaughtException").at(-1)!));
  const toServer = (bytes: Buffer): Buffer => (bytes.includes("!") ? Buffer.alloc(-1) : bytes);
  const protocol = { ...POSTGRES_PROTOCOL, readOnly: () => ({ toServer }) };
  const { connector, port } = await stage.readOnlyConnector({ protocol, readOnlyFallback: true });
  const { server, port: serverPort } = await stage.server();
  connector.setRoutes([route(1, serverPort)], stage.nowMs);
  const [faulty, other] = [await stage.session(port, server), await stage.session(port, server)];
  faulty.client.say("!");
  await expect
    .poll(() => [connector.report().active, faulty.backend.socket.destroyed], { timeout: 20_000 })
    .toEqual([1, true]);
  other.client.say("?");
  await other.backend.heard(startup().length + 1);
  expect(faultCount()).toBe(1);
  expect(error).toHaveBeenCalledWith(
    expect.objectContaining({ error: expect.stringContaining("RangeError") }),
    expect.stringContaining("a session"),
  );
});

test("after surviveFaults(), a process survives uncaught errors in timers and promises, but still exits when crash() is called", async () => {
  const script = `import { crash, faultCount, surviveFaults } from "${new URL("../../../../agent/process/faults.ts", import.meta.url).href}";
    surviveFaults({ error: () => {} });
    Promise.reject(new Error("a"));
    setTimeout(() => null.b);
    setTimeout(() => (console.log(String(faultCount())), crash("c")), 5);
    setInterval(() => {}, 1000);`;
  await expect(promisify(execFile)(process.execPath, ["--input-type=module", "-e", script])).rejects.toMatchObject({
    code: 1,
    stdout: "2\n",
  });
});
