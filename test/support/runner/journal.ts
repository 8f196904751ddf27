/**
 * Records the test files that passed completely in their last run, so that an interrupted run can continue where it
 * stopped.
 */
import { existsSync, mkdirSync, readFileSync, renameSync, writeFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { ROOT } from "./suites.ts";
import type { FileOutcome } from "./summary.ts";

export class Journal {
  readonly #path: string;

  constructor(path = join(ROOT, ".tsbuild", "passed-tests.json")) {
    this.#path = path;
  }

  get passed(): FileOutcome[] {
    return existsSync(this.#path) ? (JSON.parse(readFileSync(this.#path, "utf8")) as FileOutcome[]) : [];
  }

  forget(files: string[]): void {
    this.#store(this.passed.filter(({ file }) => !files.includes(file)));
  }

  /**
   * Takes all outcomes of one job. After a failure that belongs to no test file, such as an unhandled error, none of
   * the job's files counts as passed.
   */
  record(outcomes: FileOutcome[]): void {
    if (outcomes.some(({ file, failures }) => failures.length > 0 && !file.endsWith(".test.ts"))) return;
    const fullyPassed = outcomes.filter(({ failures, skipped }) => failures.length + skipped.length === 0);
    this.#store([...this.passed, ...fullyPassed]);
  }

  #store(outcomes: FileOutcome[]): void {
    mkdirSync(dirname(this.#path), { recursive: true });
    const draft = `${this.#path}.${process.pid}`;
    writeFileSync(draft, JSON.stringify(outcomes));
    renameSync(draft, this.#path);
  }
}
