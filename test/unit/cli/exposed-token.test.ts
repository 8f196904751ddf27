/** Files with a token in them, as the console finds them on an operator's disk. */
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, afterEach, beforeEach, expect, test } from "vitest";
import { removeCache, rex, startApi, TOKEN, type ApiServer } from "./api.ts";
import { RECOVERED } from "./statuses.ts";

let api: ApiServer;
let home: string;

beforeEach(async () => {
  api = await startApi(structuredClone(RECOVERED));
  home = mkdtempSync(join(tmpdir(), "rex-"));
  mkdirSync(join(home, ".config"));
});

afterEach(async () => {
  await api.close();
  rmSync(home, { recursive: true, force: true });
});

afterAll(removeCache);

/** The configuration file that is read without being named. */
function configure(token: string, mode: number): string {
  const path = join(home, ".config", "rex.toml");
  rmSync(path, { force: true });
  writeFileSync(path, `url = "${api.url}"\n${token}\n`, { mode });
  return path;
}

test("a token file that others can read still works, with one warning on stderr", async () => {
  const config = configure(`token = "${TOKEN}"`, 0o644);
  const warning = `WARNING: ${config} holds a token and is readable by others: chmod 600 it\n`;
  expect(await rex(["-e", "ls; ls"], { home })).toMatchObject({ status: 0, err: warning });
  expect(await rex(["ls", "--json"], { home })).toMatchObject({ status: 0, err: "" });
  configure(`token = "${TOKEN}"`, 0o600);
  expect(await rex(["ls"], { home })).toMatchObject({ status: 0, err: "" });

  const file = join(home, "token");
  writeFileSync(file, TOKEN, { mode: 0o640 });
  configure(`token_file = "${file}"`, 0o644);
  expect(await rex(["ls"], { home })).toMatchObject({ status: 0, err: warning.replace(config, file) });
});

test("white space around a token is trimmed, in the configuration file and in the environment", async () => {
  configure(`token = " ${TOKEN}\\n"`, 0o600);
  expect(await rex(["ls"], { home })).toMatchObject({ status: 0, err: "" });
  expect(await rex(["ls"], { home, environment: { REX_TOKEN: `${TOKEN}\r\n` } })).toMatchObject({ status: 0, err: "" });
});

test("the admin token is extracted from the coordinator's secrets.json", async () => {
  const file = join(home, "secrets.json");
  const secrets = { adminToken: TOKEN, secret: "hush", secretFingerprint: "0123" };
  const text = JSON.stringify(secrets, null, 2);
  writeFileSync(file, text, { mode: 0o600 });
  configure("", 0o600);
  expect(await rex(["ls", "--token-file", file], { home })).toMatchObject({ status: 0, err: "" });
  expect(await rex(["ls"], { home, environment: { REX_TOKEN: text } })).toMatchObject({ status: 0, err: "" });
  writeFileSync(file, JSON.stringify({ ...secrets, adminToken: undefined }));
  const { status, err } = await rex(["ls", "--token-file", file], { home });
  expect(status).toBe(1);
  expect(err).toContain("REX_ADMIN_TOKEN");
  expect(err).not.toContain("hush");
});

test("an error message masks the admin token", async () => {
  const token = "0123456789ab".repeat(4);
  const { status, err } = await rex(["ls", "--service", token], { home });
  expect(status).toBe(1);
  expect(err).toContain("the dataservice is '...'");
});
