/** The file of a backup, the folder that it seeds, and which pair a standby's link keeps. */
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { gzipSync } from "node:zlib";
import { expect, onTestFinished, test } from "vitest";
import { mirrorPair, type StandbyPair } from "#shared/domain/standby.ts";
import type { Side } from "#shared/protocol/copies.ts";
import { loadSecrets } from "../../../selfhost/runtime/secrets.ts";
import { readPair, seedFolder } from "../../../selfhost/runtime/seeding.ts";
import { pairInForce } from "../../../selfhost/runtime/standby.ts";
import { type CoordinatorBackup, serializeBackup, readBackup } from "../../../cli/copies/backup-file.ts";
import { execFileSync } from "node:child_process";
import type { Failure } from "../../../cli/failure.ts";

const at = (host: string) => ({ url: `https://${host}`, ca: null });
const SECRETS = { secret: "a-secret-that-is-long", adminToken: "a-token-that-is-long", authority: null };
const tables = { tokens: { columns: ["label"], rows: [["Jürgen"]], kept: [] } };
const BACKUP: CoordinatorBackup = {
  interrexBackup: 1,
  madeAt: "2026-01-01T00:00:00.000Z",
  coordinator: at("mon1"),
  ...SECRETS,
  dataservices: [{ dataservice: "alpha", creation: "", mac: "", migration: 7, since: "", cursor: "", tables }],
};
const TEXT = serializeBackup(BACKUP);

function folder(): string {
  const path = mkdtempSync(join(tmpdir(), "interrex-copies-"));
  onTestFinished(() => rmSync(path, { recursive: true }));
  return path;
}

function read(content: string | Buffer) {
  const path = join(folder(), "backup.json");
  writeFileSync(path, content);
  return readBackup(path);
}

test.each([
  ["indented, with CRLF", JSON.stringify(JSON.parse(TEXT), null, 2).replaceAll("\n", "\r\n")],
  ["with a byte order mark", `\uFEFF${TEXT}`],
])("a coordinator backup file is read correctly when saved %s", async (_, content) => {
  expect(await read(content)).toEqual(BACKUP);
});

test("a coordinator backup file in UTF-16 is refused, and the conversion that the remedy names makes it readable", async () => {
  const input = Buffer.from(`\uFEFF${TEXT}`, "utf16le");
  const refusal = (await read(input).catch((error: unknown) => error)) as Failure;
  const [program = "", ...args] = /`(iconv .*) FILE/.exec(refusal.parts.remedy)?.[1]?.split(" ") ?? [];
  expect(await read(execFileSync(program, args, { input }))).toEqual(BACKUP);
});

test.each([
  ["is empty", ""],
  ["is truncated", TEXT.slice(0, -40)],
  ["is damaged", TEXT.replace("Jürgen", "Jurgen")],
  ["is compressed", gzipSync(TEXT)],
  ["of a later version", TEXT.replace(":1,", ":2,")],
])("an invalid coordinator backup file is rejected with the message '%s'", async (why, content) => {
  await expect(read(content)).rejects.toMatchObject({
    parts: { code: "invalid-backup", detail: expect.stringContaining(why) },
  });
});

test("a backup's secrets are written into an empty coordinator folder, but never over the secrets of another coordinator", () => {
  const [empty, used] = [folder(), folder()];
  for (const id of [1, 2]) seedFolder(empty, { ...SECRETS, standby: { id, other: at("mon1") } }, "https://mon2");
  expect(loadSecrets(empty, {}).secret).toBe(SECRETS.secret);
  expect(readPair(empty, null)).toMatchObject({ id: 1, own: at("mon2"), other: at("mon1") });
  const { secret } = loadSecrets(used, {});
  expect(() => seedFolder(used, { ...SECRETS, standby: null }, "https://mon2")).toThrow("another secret");
  expect(readFileSync(join(used, "secrets.json"), "utf8")).toContain(secret);
});

test.each([
  ["https://mon1", "on another host"],
  ["https://127.0.0.1", "give --host"],
  ["https://0.0.0.0", "give --host"],
])("a standby for the coordinator mon1 cannot be set up at the address %s", (url, remedy) => {
  expect(() => seedFolder(folder(), { ...SECRETS, standby: { id: 1, other: at("mon1") } }, url)).toThrow(remedy);
});

const PAIR: StandbyPair = { id: 5, own: at("mon2"), other: at("mon1"), isEnded: false };
const side = (role: Side["role"], pair: StandbyPair): Side => ({
  role,
  pair,
  number: 0,
  version: 1,
  creation: "",
  cursor: "",
});

test.each([
  ["had another standby before", "deciding", { id: 4, other: at("mon3") }, { id: 5, isEnded: false }],
  ["has removed this standby", "deciding", { id: 6, isEnded: true }, { id: 6, isEnded: true }],
  ["has another standby by now", "deciding", { id: 6, other: at("mon3") }, { id: 6, isEnded: true }],
  [
    "has handed the dataservice over",
    "superseded",
    { id: 6, other: at("mon3"), isEnded: true },
    { id: 6, isEnded: true },
  ],
  [
    "keeps the dataservice after a move",
    "deciding",
    { id: 6, other: at("mon3"), isEnded: true },
    { id: 7, isEnded: false },
  ],
] as const)(
  "a standby coordinator correctly decides whether it is still the standby of the other coordinator if that coordinator %s",
  (_, role, stored, expected) => {
    const sides = { own: side("superseded", PAIR), other: side(role, { ...mirrorPair(PAIR), ...stored }) };
    expect(pairInForce(PAIR, sides)).toEqual({ ...PAIR, ...expected });
  },
);
