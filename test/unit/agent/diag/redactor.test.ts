import { expect, test } from "vitest";
import { parseOwnLog, parseServerLog, redactLog } from "../../../../agent/tools/diag/logs.ts";
import { Phrases } from "../../../../agent/tools/diag/phrases.ts";
import { Redactor } from "../../../../agent/tools/diag/redactor.ts";

const PROGRAM = [
  "Duplicate entry § for key §",
  "Table has no partition for value §",
  "§ Error_code: #",
  "redo starts at #",
  "Failed process was running: §",
  "server process (PID #) was terminated",
  "select name from accounts where id = #",
  "the task # has failed",
  "tool-failed",
];

function sieveFor(text: string): Redactor {
  const phrases = new Phrases(text);
  for (const phrase of PROGRAM) phrases.learn(phrase);
  return new Redactor(phrases, ["db1", "/var/lib/mysql"]);
}

test.each([
  ["redo starts at 0/1765D60", "redo starts at 0/1765D60"],
  [
    "Duplicate entry 'it's no' partition for value' for key 'PRIMARY', Error_code: 1062",
    "Duplicate entry '?', Error_code: 1062",
  ],
  ["Duplicate entry 'O'Hara has no partition", "Duplicate entry '?'"],
  ["Table has no partition for value 730519, Error_code: 1526", "Table has no partition for value ?, Error_code: 1526"],
  ["select name from accounts where id = 730519", "?"],
  ["db1 has failed: Zoë 山田 😀 ann@example.com", "db1 has failed: ?"],
  ["db1 has failed '/var/lib/mysql/ibdata1' '/home/ann/x'", "db1 has failed '/var/lib/mysql/ibdata1' '?'"],
])("the redaction of diagnostics replaces only what may be user data with '?' in the text: %s", (text, kept) => {
  expect(sieveFor(text).text(text)).toBe(kept);
});

test("redacting a JSON document keeps numbers and error codes, but hides a field named 'key' and values that look like secret keys", () => {
  const document = { epoch: 7, code: "tool-failed", lsn: "0/1765D60", key: "1234", other: "ab12".repeat(16) };
  expect(sieveFor(JSON.stringify(document)).document(document)).toEqual({ ...document, key: "?", other: "?" });
});

function shown(read: typeof parseOwnLog, ...texts: string[]): ReturnType<typeof redactLog> {
  return redactLog(read(texts.map((text) => ({ time: "", text }))), sieveFor(texts.join(" ")));
}

test("the fields of an agent's log line are redacted one by one", () => {
  const line = `2026-01-02T03:04:05.000Z WARNING: the task db1 has failed (code=tool-failed, epoch=3, detail="Duplicate entry 'Ann'")`;
  expect(shown(parseOwnLog, line).lines).toEqual([
    `2026-01-02T03:04:05.000Z WARNING the task db1 has failed {"code":"tool-failed","epoch":3,"detail":"Duplicate entry '?'"}`,
  ]);
});

test("the statement in PostgreSQL's crash report is redacted, and so is the user in the log prefix", () => {
  const prefix = "2026-01-02 03:04:05.000 UTC [77]";
  const log = shown(
    (lines) => parseServerLog("postgres", lines),
    `${prefix} ann@sales LOG:  server process (PID 78) was terminated`,
    `${prefix} DETAIL:  Failed process was running: redo starts at 730519`,
    "\tLOG:  redo starts at 730519",
  );
  expect(log).toEqual({
    linesLeftOut: 1,
    lines: [`${prefix} LOG: server process (PID 78) was terminated`, `${prefix} DETAIL: Failed process was running: ?`],
  });
});
