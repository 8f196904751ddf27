/**
 * The agent has one way each to wait, to start a process, to read a file that may be missing, and to read a response.
 * The console has one way to poll.
 */
import { globSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import { ROOT } from "../../support/runner/suites.ts";

const AGENT = "{agent,selfhost/setup}/**/*.ts";
const CONSOLE = "{cli,selfhost}/**/*.ts";

function filesWith(isFound: (text: string) => boolean, sources = AGENT): string[] {
  return globSync(sources, { cwd: ROOT }).filter((file) => isFound(readFileSync(join(ROOT, file), "utf8")));
}

function importsTimer(text: string): boolean {
  return /\bsetTimeout\b[^;]*"node:timers\/promises"/.test(text);
}

/** The formatter indents a loop's body, so that is every line up to the next one that is not indented further. */
function pausesInLoop(text: string): boolean {
  const loops = text.matchAll(/^( *)(?:for \((?![^;]* of )|while \(|do \{).*(?:\n(?:\1[ )].*|$))*/gm);
  return [...loops].some(([loop]) => /(?<![.\w])pause\(/.test(loop));
}

test("only programs.ts starts processes", () => {
  expect(filesWith((text) => text.includes('"node:child_process"'))).toEqual(["agent/os/programs.ts"]);
});

test("no agent module but wait.ts sleeps in a loop: use `until`, `repeat`, `retry` or `meanwhile`", () => {
  expect(filesWith(importsTimer)).toEqual(["agent/os/wait.ts"]);
  expect(filesWith(pausesInLoop)).toEqual(["agent/os/wait.ts"]);
});

test("in cli/ and selfhost/ no module but poll.ts sleeps in a loop: use `poll`", () => {
  expect(filesWith(importsTimer, CONSOLE)).toEqual(["cli/poll.ts"]);
  expect(filesWith(pausesInLoop, CONSOLE)).toEqual(["cli/poll.ts"]);
});

test("no module wraps readFileSync in a catch that ignores errors: use shared/io/read-file.ts", () => {
  expect(filesWith((text) => /try \{\s+return readFileSync\(.*\s+\} catch \{/.test(text))).toEqual([]);
});

test("only read-body.ts collects the body of a response", () => {
  expect(filesWith((text) => /\bresponse\.on\("end"/.test(text))).toEqual(["agent/member/read-body.ts"]);
});
