/** A vitest reporter that writes the outcome of each file to the path in `INTERREX_REPORT`. */
import { writeFileSync } from "node:fs";
import { relative } from "node:path";
import { stripVTControlCharacters } from "node:util";
import type { Reporter, TestModule } from "vitest/node";
import { ROOT } from "./suites.ts";
import { type FileOutcome, REPORT_VARIABLE } from "./summary.ts";

export default class OutcomeReporter implements Reporter {
  onTestRunEnd(modules: readonly TestModule[]): void {
    writeFileSync(process.env[REPORT_VARIABLE] ?? "", JSON.stringify(modules.map(buildOutcome)));
  }
}

function buildOutcome(module: TestModule): FileOutcome {
  const file = relative(ROOT, module.moduleId);
  const tests = [...module.children.allTests()];
  const inState = (...states: string[]) => tests.filter((test) => states.includes(test.result().state));
  const failed = [
    { name: file, errors: module.errors() },
    ...[...module.children.allSuites()].map((suite) => ({
      name: `${file} > ${suite.fullName}`,
      errors: suite.errors(),
    })),
  ].filter(({ errors }) => errors.length > 0);
  for (const test of inState("failed"))
    failed.push({ name: `${file} > ${test.fullName}`, errors: [...(test.result().errors ?? [])] });
  const { collectDuration, setupDuration, duration } = module.diagnostic();
  return {
    file,
    ms: module.meta().processorMs ?? collectDuration + setupDuration + duration,
    passed: inState("passed").length,
    failures: failed.map(({ name, errors }) => `${name}: ${firstLine(errors[0]?.message ?? "")}`),
    skipped: inState("skipped", "pending").map(({ fullName }) => fullName),
  };
}

function firstLine(text: string): string {
  return stripVTControlCharacters(text).trim().split("\n", 1)[0] || "no message";
}
