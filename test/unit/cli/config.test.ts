/** What `config` sends for the words that people type. */
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, expect, test } from "vitest";
import { refuse, removeCache, rex, startApi, TOKEN } from "./api.ts";
import { RECOVERED } from "./statuses.ts";

const ADMIN = "0".repeat(48);
const home = mkdtempSync(join(tmpdir(), "rex-"));
const api = await startApi(RECOVERED);
api.override = (request) =>
  request === "GET /v1/dataservices"
    ? { status: 200, body: { dataservices: [{ name: "alpha", createdWallMs: 0 }], deleted: [] } }
    : refuse("wrong-state", "the test ends here");

afterAll(async () => {
  await api.close();
  rmSync(home, { recursive: true, force: true });
  removeCache();
});

async function sentFor(words: string[], { token = TOKEN, input = "" } = {}): Promise<unknown> {
  api.requests.length = 0;
  const { err } = await rex(["config", ...words], { home, input, environment: { REX_URL: api.url, REX_TOKEN: token } });
  const body = /^POST \S+ (.*)$/.exec(api.requests.at(-1) ?? "")?.[1];
  return body === undefined ? err : JSON.parse(body);
}

test.each<[string[], object]>([
  [
    ["SET", "Work_Mem", "64", "MB", "a.b=", "", "temp_file_limit", "-1"],
    { settings: { work_mem: "64 MB", "a.b": "", temp_file_limit: "-1" } },
  ],
  [["reset", "TimeZone", "hba", "--restart"], { settings: { timezone: null }, hba: [], restart: true }],
])("`config` parses the arguments %j into a request", async (words, fields) => {
  expect(await sentFor(words)).toEqual({ command: "config", restart: false, ...fields });
});

test("`config hba -` reads the rules from a pipe, even if the dataservice must be looked up first", async () => {
  const rule = "host shop app 10.0.0.0/8 scram-sha-256";
  expect(await sentFor(["hba", "-"], { token: ADMIN, input: `${rule}\n` })).toMatchObject({ hba: [rule] });
});

test("`config set` with a name but no value sends no request", async () => {
  expect(await sentFor(["set", "work_mem"])).toContain("a name or a value is missing");
});
