// Reads vitest's JSON reports.
import { readFileSync } from "node:fs";
import { basename, dirname, relative } from "node:path";
import { fileURLToPath } from "node:url";
import { stripVTControlCharacters } from "node:util";

const root = dirname(dirname(fileURLToPath(import.meta.url)));

/** How many passed, failed and were skipped, and which failed. A suite that left no report has failed. */
export function countsOf(report) {
  const files = filesOf(report);
  if (files === null) {
    return { passed: 0, failed: 1, skipped: 0, failures: [`${basename(report, ".json")}: ended without a report`] };
  }
  const tests = files.flatMap(({ assertionResults }) => assertionResults);
  const count = (...states) => tests.filter(({ status }) => states.includes(status)).length;
  const failures = files.flatMap(failuresOf);
  return { passed: count("passed"), failed: failures.length, skipped: count("pending", "skipped", "todo"), failures };
}

function filesOf(report) {
  try {
    return JSON.parse(readFileSync(report, "utf8")).testResults;
  } catch {
    return null;
  }
}

/** A line for each test that failed and for a file that did without one: where it stands, and what it said first. */
function failuresOf(file) {
  if (file.status !== "failed") return [];
  const failed = file.assertionResults.filter((test) => test.status === "failed");
  const name = relative(root, file.name);
  if (failed.length === 0) return [`${name}: ${firstLine(file.message)}`];
  return failed.map(
    ({ fullName, failureMessages }) => `${name} > ${fullName}: ${firstLine(failureMessages.join("\n"))}`,
  );
}

function firstLine(text) {
  return (
    stripVTControlCharacters(text ?? "")
      .trim()
      .split("\n", 1)[0] || "no message"
  );
}
