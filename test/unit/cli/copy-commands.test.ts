/** `backup`, `restore`, `setup --standby` and `takeover`, against coordinators that give fixed answers. */
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { describe, expect, onTestFinished, test } from "vitest";
import { mirrorPair, type StandbyPair } from "#shared/domain/standby.ts";
import type { OperationStatus, Status } from "#shared/protocol/api.ts";
import type { Copy, Side } from "#shared/protocol/copies.ts";
import { serializeBackup, readBackup } from "../../../cli/copies/backup-file.ts";
import { readSeed } from "../../../cli/copies/standby.ts";
import { runArgs } from "../../../cli/run.ts";
import { createSessionState, type Screen, type Session } from "../../../cli/session.ts";
import { type Answer, type ApiServer, refuse, startApi, TOKEN } from "./api.ts";
import { RECOVERED } from "./statuses.ts";

const SECRETS = { secret: "a-secret-that-is-long", authority: null };
const COPY: Copy = { dataservice: "alpha", creation: "", mac: "", migration: 7, since: "", cursor: "", tables: {} };
const BEGUN: OperationStatus = {
  op: 7,
  command: "coordinator-restored",
  kind: "coordinator-restored",
  requestedBy: "operator",
  state: "succeeded",
  code: "",
  startedWallMs: 0,
  endedWallMs: 0,
  transcript: [],
};

/** `side` is null while it lacks the dataservice. Each request for the status takes one of `statuses`, and the last stays. */
type Coordinator = ApiServer & { side: Side | null; statuses: Status[] };

const ok = (body: unknown): Answer => ({ status: 200, body });
const side = (role: Side["role"], pair: StandbyPair | null = null): Side => ({
  role,
  pair,
  number: 1,
  version: 1,
  creation: "",
  cursor: "",
});
const pairOf = (own: ApiServer, other: ApiServer): StandbyPair => ({
  id: 5,
  own: { url: own.url, ca: null },
  other: { url: other.url, ca: null },
  isEnded: false,
});
const standing = (as: Status["coordinator"]["standing"] & string, awaited: string[] = []): Status => ({
  ...RECOVERED,
  coordinator: { ...RECOVERED.coordinator, state: "restoring", standing: as },
  problems: [{ member: null, code: `coordinator-${as}`, detail: "", remedy: "", facts: { awaited } }],
});

async function coordinator(): Promise<Coordinator> {
  const api: Coordinator = Object.assign(await startApi(RECOVERED), { side: null, statuses: [RECOVERED] });
  onTestFinished(() => api.close());
  api.operation = [BEGUN];
  api.override = (request) => {
    if (request === "GET /v1/secrets") return ok(SECRETS);
    if (request === "GET /v1/dataservices")
      return ok({ dataservices: [{ name: "alpha", createdWallMs: 0 }], deleted: [] });
    if (request === "GET /v1/dataservices/alpha")
      return ok(api.statuses.length > 1 ? api.statuses.shift() : api.statuses[0]);
    if (request.includes(" /v1/copies/alpha/pair"))
      return api.side ? ok(api.side) : refuse("unknown-dataservice", "no");
    if (request.startsWith("GET /v1/copies/alpha?")) return ok(COPY);
    return request.startsWith("PUT /v1/copies/alpha?") ? ok(side("taking-over")) : undefined;
  };
  return api;
}

function fileWith(content: string): string {
  const folder = mkdtempSync(join(tmpdir(), "interrex-copies-"));
  onTestFinished(() => rmSync(folder, { recursive: true }));
  writeFileSync(join(folder, "file"), content);
  return join(folder, "file");
}

function backupAt({ url }: ApiServer, pair?: StandbyPair): string {
  const state = { columns: ["body"], rows: [[JSON.stringify({ pair })]], kept: [] };
  const head = { interrexBackup: 1, madeAt: "2026-01-01T00:00:00.000Z", coordinator: { url, ca: null } } as const;
  return fileWith(
    serializeBackup({ ...head, adminToken: TOKEN, ...SECRETS, dataservices: [{ ...COPY, tables: { state } }] }),
  );
}

async function typed({ url }: ApiServer, ...words: string[]): Promise<{ status: number; said: string }> {
  let said = "";
  const print = (text: string) => (said += text);
  const screen = { write: print, note: print, width: () => 100, ask: null } as unknown as Screen;
  const environment = { REX_URL: url, REX_TOKEN: TOKEN, REX_SERVICE: "alpha", HOME: "/nonexistent" };
  const console = { screen, state: createSessionState(), environment, flags: { yes: true as const } };
  const status = await runArgs(console, words, { input: "command-line", signal: new AbortController().signal });
  return { status, said };
}

const saying = (status: number, text: string) => ({ status, said: expect.stringContaining(text) });

test("`coordinator backup` overwrites an empty file or an earlier backup, but no other file", async () => {
  const api = await coordinator();
  for (const path of [fileWith(""), backupAt(api)]) {
    expect(await typed(api, "coordinator", "backup", path)).toEqual(saying(0, "keep it like a password"));
    expect(await readBackup(path)).toMatchObject({ dataservices: [] });
  }
  for (const content of ['url = "https://mon1"\n', '{"secret":"another"}']) {
    const path = fileWith(content);
    expect(await typed(api, "coordinator", "backup", path)).toEqual(saying(1, "name another file"));
    expect(readFileSync(path, "utf8")).toBe(content);
  }
});

test("`coordinator restore` is refused without --force while the lost coordinator's standby still has the dataservice", async () => {
  const [here, standby] = [await coordinator(), await coordinator()];
  const pair = pairOf(here, standby);
  const restore = (...more: string[]) => typed(here, "coordinator", "restore", backupAt(here, pair), ...more);
  standby.side = side("deciding", mirrorPair(pair));
  const refused = await restore();
  expect(refused).toEqual(saying(1, `${standby.url} still has 'alpha'`));
  expect(refused.said).toContain("setup --standby FILE");
  expect(here.requests.filter((request) => request.startsWith("PUT"))).toEqual([]);
  expect(await restore("--force")).toEqual(saying(0, "alpha is restored"));
  standby.side = side("superseded", { ...mirrorPair(pair), isEnded: true });
  expect(await restore()).toEqual(saying(0, "alpha is restored"));
});

test("`coordinator restore` advises setting up a standby again only if the backup had a standby and none is paired now", async () => {
  const [here, gone] = [await coordinator(), await coordinator()];
  const pair = pairOf(here, gone);
  const said = async (held?: StandbyPair) => (await typed(here, "coordinator", "restore", backupAt(here, held))).said;
  expect(await said(pair)).toContain("The standby coordinator of alpha is not restored. Set one up again");
  expect(await said()).not.toContain("standby");
  expect(await said({ ...pair, isEnded: true })).not.toContain("standby");
  const answer = here.override;
  here.override = (request) => (request.startsWith("PUT") ? ok(side("taking-over", pair)) : answer?.(request));
  expect(await said(pair)).not.toContain("standby");
});

test("setting up a standby coordinator refuses a backup that was taken at another standby, and names the active coordinator instead", async () => {
  const [first, standby] = [await coordinator(), await coordinator()];
  first.side = side("deciding", pairOf(first, standby));
  standby.side = side("superseded", pairOf(standby, first));
  const session = { screen: {}, signal: new AbortController().signal } as Session;
  const seed = (api: ApiServer) => readSeed(session, backupAt(api), { isStandby: true, isChecked: true });
  await expect(seed(standby)).rejects.toMatchObject({
    parts: { code: "invalid-backup", remedy: `take the backup at ${first.url}` },
  });
  expect(await seed(first)).toMatchObject({ standby: { other: { url: first.url } } });
});

test("if a move to a new coordinator is rolled back, the error names the members that did not reach the new one", async () => {
  const [old, here] = [await coordinator(), await coordinator()];
  [old.side, here.side] = [side("superseded"), side("taking-over")];
  here.statuses = [standing("taking-over", ["db2", "db3"]), standing("taking-over", ["db3"]), standing("standby")];
  const answer = here.override;
  here.override = (request) => {
    if (here.statuses.length === 1) here.side = side("superseded");
    if (request === "GET /v1/dataservices/alpha" && here.statuses.length === 1) old.side = side("deciding");
    return answer?.(request);
  };
  expect(await typed(here, "coordinator", "restore", backupAt(old), "--move")).toEqual(
    saying(1, `stays at ${old.url}: db3 did not reach ${here.url}`),
  );
});

describe("the command that makes a standby coordinator take over", () => {
  const WAITING = standing("taking-over", ["db2", "db3"]);

  test.each<[string, Status[], string[], number, string]>([
    ["succeeds when the coordinator becomes active", [WAITING, RECOVERED], [], 0, "is now active"],
    ["fails when --wait expires", [WAITING], ["--wait", "1"], 1, "not confirmed by db2 and db3 within 1 s"],
    [
      "fails when the coordinator returns to standby",
      [WAITING, standing("standby")],
      [],
      1,
      "db2 and db3, and another coordinator",
    ],
    ["returns at once with --detach", [WAITING], ["--detach"], 0, "this coordinator takes over"],
  ])("%s", async (_, statuses, words, status, text) => {
    const api = await coordinator();
    api.statuses = statuses;
    expect(await typed(api, "takeover", ...words)).toEqual(saying(status, text));
  });
});
