/** The agent has one way each to wait, to start a process, to read a file that may be missing, and to read a response. */
import { globSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { ROOT } from "../../support/runner/suites.ts";

const SOURCES = globSync("{agent,selfhost/setup}/**/*.ts", { cwd: ROOT }).map((file) => ({
  file,
  text: readFileSync(join(ROOT, file), "utf8"),
}));

function filesWith(isFound: (text: string) => boolean): string[] {
  return SOURCES.filter(({ text }) => isFound(text)).map(({ file }) => file);
}

/** The formatter indents a loop's body, so that is every line up to the next one that is not indented further. */
function pausesInLoop(text: string): boolean {
  const loops = text.matchAll(/^( *)(?:for \((?![^;]* of )|while \(|do \{).*(?:\n(?:\1[ )].*|$))*/gm);
  return [...loops].some(([loop]) => /(?<![.\w])pause\(/.test(loop));
}

test("only programs.ts starts processes", () => {
  expect(filesWith((text) => text.includes('"node:child_process"'))).toEqual(["agent/os/programs.ts"]);
});

test("only wait.ts has a loop around a pause: use `until`, `repeat`, `retry` or `meanwhile`", () => {
  expect(filesWith((text) => /\bsetTimeout\b[^;]*"node:timers\/promises"/.test(text))).toEqual(["agent/os/wait.ts"]);
  expect(filesWith(pausesInLoop)).toEqual(["agent/os/wait.ts"]);
});

test("no module has its own reader that ignores errors: use shared/io/read-file.ts", () => {
  expect(filesWith((text) => /try \{\s+return readFileSync\(.*\s+\} catch \{/.test(text))).toEqual([]);
});

test("only read-body.ts collects the body of a response", () => {
  expect(filesWith((text) => /\bresponse\.on\("end"/.test(text))).toEqual(["agent/member/read-body.ts"]);
});
