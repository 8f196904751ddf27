/** Files with lines for pg_hba.conf, as people bring them. */
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, expect, test } from "vitest";
import { readRules } from "../../../cli/rules-file.ts";

const LINES = ["# Büro", "host\tshop app 10.0.0.0/8 scram-sha-256"];
const directory = mkdtempSync(join(tmpdir(), "rules-"));
afterAll(() => rmSync(directory, { recursive: true }));

function read(bytes: Buffer | string): Promise<string[]> {
  writeFileSync(join(directory, "rules"), bytes);
  return readRules(join(directory, "rules"));
}

test.each<[string, Buffer | string]>([
  ["no last line break", LINES.join("\n")],
  ["CRLF and a byte order mark", `\ufeff${LINES.join("\r\n")}\r\n\r\n`],
])("reads a rules file saved with: %s", async (_, bytes) => {
  expect(await read(bytes)).toEqual(LINES);
});

test.each<[string, Buffer | string]>([
  ["has no rule", ""],
  ["has no rule", "# only a comment\n"],
  ["is not text in UTF-8", Buffer.from(LINES.join("\n"), "latin1")],
  ["is not text in UTF-8", Buffer.from(`\ufeff${LINES.join("\r\n")}\r\n`, "utf16le")],
  ["is not text in UTF-8", Buffer.from("host all all samenet md5", "utf16le")],
  ["is larger than", "x".repeat(200_000)],
  ["has more than 500 lines", "x\n".repeat(501)],
  ["characters in line 2", `x\n${"x".repeat(1_001)}`],
])("rejects an invalid rules file with the message '%s'", async (why, bytes) => {
  await expect(read(bytes)).rejects.toThrow(why);
});
