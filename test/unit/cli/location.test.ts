/** `--location` and other options of `create`, against a coordinator whose answers the test writes. */
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, expect, onTestFinished, test, vi } from "vitest";
import * as way from "#shared/net/http-target.ts";
import { problem } from "#shared/protocol/errors.ts";
import { serializeBackup } from "../../../cli/copies/backup-file.ts";
import { runArgs } from "../../../cli/run.ts";
import { createSessionState, type Screen } from "../../../cli/session.ts";

const [OLD, NEW] = ["https://old.test", "https://new.test"];
const SECRETS = { secret: "secret", authority: null };

afterEach(() => vi.restoreAllMocks());

/** Neither coordinator has a dataservice. */
async function typed(...words: string[]) {
  const asked: { url: string; body: string }[] = [];
  vi.spyOn(way, "fetchFrom").mockImplementation(async (to, path, { body }) => {
    asked.push({ url: way.resolveApiUrl(to, path).href, body: body ?? "" });
    if (path === "/v1/secrets") return Response.json(SECRETS);
    return Response.json(problem("unknown-dataservice", "there is none"), { status: 404 });
  });
  let said = "";
  const print = (text: string) => (said += text);
  const screen = { write: print, note: print, ask: null } as unknown as Screen;
  const environment = { REX_URL: NEW, REX_TOKEN: "token", HOME: "/nonexistent" };
  const how = { input: "command-line", signal: new AbortController().signal } as const;
  await runArgs({ screen, state: createSessionState(), environment, flags: { yes: true } }, words, how);
  return { said, asked };
}

test.each([
  ["weur", false],
  ["sam", true],
  ["afr", true],
  ["me", true],
])("`create` sends --location %s to the coordinator (warns about that location: %s)", async (place, isWarned) => {
  const { said, asked } = await typed("create", "alpha", "--members", "a,b", "--primary", "a", "--location", place);
  expect(JSON.parse(asked[0]?.body ?? "")).toMatchObject({ location: place });
  expect(said.includes(`WARNING: --location ${place}`)).toBe(isWarned);
});

test("create --timing sends that timing's settings, and refuses an unknown name before any request", async () => {
  const create = ["create", "alpha", "--members", "a,b", "--primary", "a", "--timing"];
  const { asked } = await typed(...create, "Economy");
  expect(JSON.parse(asked[0]?.body ?? "")).toMatchObject({ settings: { pollMs: 6_000, ttlMs: 17_000 } });
  expect(await typed(...create, "cheap")).toEqual({ asked: [], said: expect.stringContaining("distant, economy") });
});

test.each([
  [[], { durability: "default" }],
  [["--async"], { durability: "async" }],
  [["--sync", "1"], { durability: "sync", sync: { k: 1, onLoss: "block" } }],
  [["--production"], { durability: "default", settings: { autoRebuild: true, verifyBackupEveryMs: 604_800_000 } }],
  [["--production", "--async"], { durability: "async" }],
  [["--production", "--loss", "block"], { durability: "sync", sync: { k: 1, onLoss: "block" } }],
])("`create` with %j asks for %j, and still applies --timing", async (flags, request) => {
  const { asked } = await typed(
    "create",
    "alpha",
    "--members",
    "a,b",
    "--primary",
    "a",
    "--timing",
    "economy",
    ...flags,
  );
  expect(JSON.parse(asked[0]?.body ?? "")).toMatchObject(request);
  expect(JSON.parse(asked[0]?.body ?? "")).toMatchObject({ settings: { pollMs: 6_000 } });
});

test.each([[["--move"]], [["--force"]], [[]]])(
  "`coordinator restore` with %j sends --location in its first request for the dataservice",
  async (flags) => {
    const directory = mkdtempSync(join(tmpdir(), "rex-location-"));
    onTestFinished(() => rmSync(directory, { recursive: true }));
    const file = join(directory, "backup.json");
    const copy = { dataservice: "alpha", creation: "c", mac: "m", migration: 8, since: "", cursor: "", tables: {} };
    const head = {
      interrexBackup: 1,
      madeAt: "2026-01-01T00:00:00.000Z",
      coordinator: { url: OLD, ca: null },
    } as const;
    writeFileSync(file, serializeBackup({ ...head, adminToken: "token", ...SECRETS, dataservices: [copy] }));
    const { asked } = await typed("coordinator", "restore", file, ...flags, "--location", "oc");
    expect(asked.find(({ url }) => url.startsWith(NEW) && url.includes("alpha"))?.url).toMatch(/[?&]location=oc$/);
  },
);
