/** No command ends without a word. */
import { spawnSync } from "node:child_process";
import { once } from "node:events";
import { copyFileSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { type AddressInfo, createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, expect, onTestFinished, test } from "vitest";
import { ROOT } from "../../support/runner/suites.ts";
import { removeCache, rex } from "./api.ts";

afterAll(removeCache);

test("a coordinator that closes each connection at once is reported as unreachable", async () => {
  const server = createServer((socket) => socket.destroy()).listen(0, "127.0.0.1");
  onTestFinished(() => void server.close());
  await once(server, "listening");
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const environment = { REX_URL: url, REX_TOKEN: "token", REX_SERVICE: "alpha" };
  expect(await rex(["ls"], { environment })).toMatchObject({
    status: 1,
    err: expect.stringContaining("(unreachable)"),
  });
});

test("a command whose promise never settles prints an error and exits with 1", () => {
  const root = mkdtempSync(join(tmpdir(), "rex-unfinished-"));
  onTestFinished(() => rmSync(root, { recursive: true }));
  for (const folder of ["cli", "dist/cli"]) mkdirSync(join(root, folder), { recursive: true });
  for (const file of ["package.json", "cli/rex.mjs", "cli/require-node.mjs"])
    copyFileSync(join(ROOT, file), join(root, file));
  writeFileSync(join(root, "dist/cli/console.cjs"), "exports.main = () => new Promise(() => {});");
  const typed = (...words: string[]) =>
    spawnSync(process.execPath, [join(root, "cli/rex.mjs"), ...words], {
      encoding: "utf8",
      env: { HOME: root },
      timeout: 60_000,
    });
  expect(typed("ls")).toMatchObject({ status: 1, stderr: expect.stringMatching(/^ERROR: .* \(unfinished\)\n/) });
  expect(JSON.parse(typed("ls", "--json").stderr)).toMatchObject({ error: { code: "unfinished" } });
});
