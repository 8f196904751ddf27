/**
 * Which version requests name, which PostgreSQL the demo and the live tests run on, and that a run on other versions leaves
 * nothing out of its report.
 */
import { chmodSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, describe, expect, test } from "vitest";
import { ENGINES } from "#shared/domain/engines.ts";
import { USER_AGENT } from "#shared/domain/version.ts";
import packageJson from "../../../package.json" with { type: "json" };
import { readMajorVersion, assertSupportedVersion } from "../../../agent/engine/postgres/server/version.ts";
import { TESTED_VERSIONS } from "../../../agent/engine/versions.ts";
import { allPostgres, POSTGRES_VARIABLE, findPostgres, namedPostgres } from "../../support/harness/binaries.ts";
import { BINLOG_VERSIONS } from "../../tools/server-versions/binlog.ts";
import {
  outcomeOfFile,
  outcomeOfNoServer,
  outcomeOfScenario,
  outcomeOfServer,
  renderOutcomes,
} from "../../tools/server-versions/outcome.ts";
import { ON_PRERELEASE } from "../../tools/server-versions/packages.ts";

const PROGRAMS = ["initdb", "postgres", "pg_basebackup", "pg_rewind"];

let directory: string;
beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), "interrex-binaries-"));
  chmodSync(directory, 0o711);
});
afterEach(() => rmSync(directory, { recursive: true }));

function named(value: string | undefined) {
  return namedPostgres(value === undefined ? {} : { [POSTGRES_VARIABLE]: value });
}

/** A directory with programs that tell this version. */
function binaries(version: string, programs = PROGRAMS, bin = join(directory, "bin")): string {
  mkdirSync(bin);
  for (const program of programs) {
    writeFileSync(join(bin, program), `#!/bin/sh\necho "${program} (PostgreSQL) ${version}"\n`);
    chmodSync(join(bin, program), 0o755);
  }
  return bin;
}

test("the user agent of requests has the package's version", () => {
  const agents = Object.values(USER_AGENT).map((text) => text.split("/")[1]);
  expect(new Set(agents)).toEqual(new Set([packageJson.version]));
});

test("the manual's table of tested server versions is up to date; `npm run docs` rewrites it", async () => {
  const page = new URL("../../../docs/reference/versions.md", import.meta.url).pathname;
  const rows = TESTED_VERSIONS.map(({ engine, series, release, from, suites, isPrerelease }) => {
    const files = isPrerelease
      ? ON_PRERELEASE
      : BINLOG_VERSIONS.find(({ name }) => name === `${engine}-${series}`)?.files;
    const some = files?.map((file) => `\`${file}\``).join(", ") ?? "the engine's tests and a failover";
    const ran = suites.map((suite) => `\`${suite}\`${suite === "test:versions" ? ` (${some})` : ""}`).join(", ");
    return `| ${ENGINES[engine].title} ${series}${isPrerelease ? ", which still warns" : ""} | ${release}, ${from} | ${ran} |\n`;
  });
  const table = `| server | release | run by |\n|---|---|---|\n${rows.join("")}`;
  await expect(readFileSync(page, "utf8").replace(/^\| server \|.*\n(?:\|.*\n)*/m, table)).toMatchFileSnapshot(page);
});

describe("the PostgreSQL that an environment variable chooses for the tests", () => {
  test("is the only one used, even if another version is on PATH", () => {
    expect([named(undefined), named("")]).toEqual([null, null]);
    const found = allPostgres({
      [POSTGRES_VARIABLE]: binaries("13.23"),
      PATH: binaries("17.1", PROGRAMS, join(directory, "b")),
    });
    expect(found.map(({ major }) => major)).toEqual([13]);
  });

  test("may be any version that the engine supports", () => {
    const binDirectory = binaries("13.23 (Debian 13.23-1)");
    expect(named(binDirectory)).toEqual({ binDirectory, version: "13.23", major: 13 });
  });

  test.each([
    ["a relative path", () => "bin", "absolute"],
    [
      "a directory that is not there",
      () => join(directory, "nowhere"),
      "no initdb, no postgres, no pg_basebackup, no pg_rewind there",
    ],
    ["a directory without initdb", () => binaries("17.1", PROGRAMS.slice(1)), "no initdb there"],
    ["a version that is too old", () => binaries("12.22"), "use 13 or newer"],
    ["programs that print no version", () => binaries(""), "tells no version"],
  ])("is refused with a remedy: %s", (_, path, remedy) => {
    const value = path();
    expect(() => named(value)).toThrow(`${POSTGRES_VARIABLE} = "${value}": `);
    expect(() => named(value)).toThrow(remedy);
  });
});

describe("if no environment variable chooses a PostgreSQL for the tests", () => {
  test("the newest tested PostgreSQL is used, wherever it is on PATH", () => {
    const versions = ["19beta1", "18.6", "17.10"];
    const path = versions.map((version) => binaries(version, PROGRAMS, join(directory, version)));
    const { binDirectory, major } = findPostgres({ PATH: ["relative", ...path].join(":") });
    expect([binDirectory, major]).toEqual([join(directory, "18.6"), 18]);
  });
});

// Spec: FOUND-7
describe("a PostgreSQL data directory", () => {
  test.each([
    ["12", "needs a restart"],
    ["25", "pg_controldata"],
  ])("of version %s is refused, and the message says: %s", (version, reason) => {
    writeFileSync(join(directory, "PG_VERSION"), `${version}\n`);
    const refusal = { code: "unsupported-version", message: expect.stringContaining(reason) };
    expect(() => assertSupportedVersion(directory)).toThrow(expect.objectContaining(refusal) as Error);
  });

  test.each(["13", "18"])("of version %s is accepted", (version) => {
    writeFileSync(join(directory, "PG_VERSION"), `${version}\n`);
    expect(readMajorVersion(directory)).toBe(Number(version));
    expect(() => assertSupportedVersion(directory)).not.toThrow();
  });

  test("without PG_VERSION is not refused", () => {
    expect(readMajorVersion(directory)).toBeNull();
    expect(() => assertSupportedVersion(directory)).not.toThrow();
  });
});

describe("a test run on other PostgreSQL versions", () => {
  const passed = { status: "passed", fullName: "log has an end" };

  test("lists the failed and the skipped tests of each version in its summary", () => {
    const file = outcomeOfFile(13, "test/servers/postgres/tail.gate.test.ts", {
      testResults: [
        {
          status: "failed",
          assertionResults: [
            passed,
            { status: "failed", fullName: "log is taken", failureMessages: ["it was not"] },
            { status: "skipped", fullName: "with pg_rewind (skipped where there is none) rewinds" },
          ],
        },
      ],
    });
    expect(file).toEqual({
      major: 13,
      what: "tail",
      told: "1 passed, 1 FAILED, 1 not run",
      failed: ["log is taken\nit was not"],
      notRun: ["with pg_rewind (skipped where there is none) rewinds"],
    });
    const other = outcomeOfFile(14, "test/servers/postgres/tail.gate.test.ts", {
      testResults: [{ status: "passed", assertionResults: [passed] }],
    });
    expect(renderOutcomes([file, other])).toBe(
      [
        "      PostgreSQL 13                  PostgreSQL 14",
        "tail  1 passed, 1 FAILED, 1 not run  1 passed",
        "",
        "Failed:",
        "  13 tail: log is taken",
        "it was not",
        "",
        "Did not run:",
        "  13 tail: with pg_rewind (skipped where there is none) rewinds",
        "",
      ].join("\n"),
    );
  });

  test("fails a file that broke outside its tests, had no tests, or wrote no report", () => {
    const broken = { testResults: [{ status: "failed", message: "no server", assertionResults: [passed] }] };
    expect(outcomeOfFile(13, "a.test.ts", broken).failed).toEqual(["the file itself: no server"]);
    expect(outcomeOfFile(13, "a.test.ts", { testResults: [] }).failed).toEqual(["no test was run"]);
    expect(outcomeOfFile(13, "a.test.ts", null).failed).toEqual(["no test was run"]);
  });

  test("reports an unavailable version as not tried", () => {
    const none = outcomeOfNoServer(14, { error: new Error("no network"), names: ["tail"] });
    const had = outcomeOfServer(13, "13.23");
    const other = outcomeOfFile(13, "tail.test.ts", {
      testResults: [{ status: "passed", assertionResults: [passed] }],
    });
    expect(none.failed).toEqual(["no network"]);
    const lines = renderOutcomes([had, other, none]).split("\n");
    expect(lines[1]).toMatch(/^the server +13.23 +NOT HAD$/);
    expect(lines[2]).toMatch(/^tail +1 passed +NOT TRIED$/);
    expect(lines).toContain("  14 the server: tail");
  });

  test("fails a failover scenario that lost rows, had two writers or did not start", () => {
    const run = { major: 13, scenario: "kill-primary", status: 0, stderr: "" };
    const figures = { lost: 0, acked: 500, outageMs: 213, dualWriters: 0 };
    const told = (changes: object) =>
      outcomeOfScenario({ ...run, stdout: `${JSON.stringify({ ...figures, ...changes })}\n` });
    expect(told({})).toMatchObject({ told: "lost 0 of 500, outage 0.21 s", failed: [] });
    expect(told({ lost: 2 }).failed).toEqual(["lost 2 acknowledged rows"]);
    expect(told({ dualWriters: 1 }).failed).toEqual(["1 times two writers"]);
    expect(outcomeOfScenario({ ...run, status: 1, stdout: "", stderr: "it did not start" })).toMatchObject({
      told: "FAILED",
      failed: ["it did not start"],
    });
  });
});
