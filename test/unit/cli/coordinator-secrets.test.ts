/** The secrets of a self-hosted coordinator, made where its disk is full or they cannot be read. */
import { spawnSync } from "node:child_process";
import { mkdtempSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, expect, test } from "vitest";
import { loadSecrets } from "../../../selfhost/runtime/secrets.ts";

/** Less than the file takes. */
const ROOM_BYTES = 64;

let folder: string;
beforeEach(() => {
  folder = mkdtempSync(join(tmpdir(), "rex-secrets-"));
});
afterEach(() => rmSync(folder, { recursive: true, force: true }));

/** What the first start on the folder says in a process that has room for small files only. */
function firstStartWithLittleRoom(): string {
  const url = new URL("../../../selfhost/runtime/secrets.ts", import.meta.url).href;
  const script = `
    const { loadSecrets } = await import(${JSON.stringify(url)});
    try { loadSecrets(process.argv[1], {}); } catch (error) { process.stdout.write(error.name + ": " + error.message); }`;
  const node = [process.execPath, "--no-warnings", "--input-type=module", "-e", script, folder];
  const { stdout, stderr } = spawnSync("prlimit", [`--fsize=${ROOM_BYTES}`, ...node], {
    encoding: "utf8",
    timeout: 20_000,
  });
  return stdout + stderr;
}

// Spec: ID-8
test("a failed write of secrets.json leaves no partial file that would block the next start", () => {
  const path = join(folder, "secrets.json");
  expect(firstStartWithLittleRoom()).toContain(`CannotStart: ${path} cannot be written (EFBIG)`);
  expect(readdirSync(folder)).toEqual([]);
  const secrets = loadSecrets(folder, {});
  expect(statSync(path).mode & 0o777).toBe(0o600);
  expect(JSON.parse(readFileSync(path, "utf8"))).toMatchObject({ adminToken: secrets.adminToken });
  expect(loadSecrets(folder, {})).toEqual(secrets);
  expect(readdirSync(folder)).toEqual(["secrets.json"]);
});

test("an invalid admin token or secrets file is rejected at startup, without quoting its content", () => {
  for (const REX_ADMIN_TOKEN of ["a token of several words", "Schl\u00fcssel-ohne-Ende"]) {
    expect(() => loadSecrets(folder, { REX_ADMIN_TOKEN })).toThrow(/^REX_ADMIN_TOKEN holds a character/);
  }
  const path = join(folder, "secrets.json");
  writeFileSync(path, "{ hush");
  expect(() => loadSecrets(folder, {})).toThrow(`${path} cannot be read (it is not JSON)`);
});
