/** The password file is read as the servers' own tools read it. */
import { spawnSync } from "node:child_process";
import { existsSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import * as fc from "fast-check";
import { afterAll, describe, expect, test } from "vitest";
import {
  readGroup,
  readLiteralPassword,
  readPassword,
} from "../../../../../agent/engine/binlog/connection/option-file.ts";

const directory = mkdtempSync(join(tmpdir(), "interrex-options-"));
afterAll(() => rmSync(directory, { recursive: true }));

function write(text: string, name = "passwords"): string {
  const path = join(directory, name);
  writeFileSync(path, text, { mode: 0o600 });
  return path;
}

const EXAMPLES: [text: string, password: string][] = [
  ["[replicator]\npassword = secret # note\n", "secret"],
  ['[replicator]\npassword = "se#cret" # note\n', "se#cret"],
  ["[replicator] # note\npassword = secret\n", "secret"],
  ["[Replicator]\npassword = secret\n", "secret"],
  ["[replicator]\npassword = a\\\\b\n", "a\\b"],
  ["[replicator]\r\npassword = 'a\\sb\\x'\r\n; password = no\r\n", "a b\\x"],
];

// Spec: LOGIN-2
test.each(EXAMPLES)("the option file %j yields the password %j", (text, password) => {
  expect(readPassword(write(text), "replicator")).toBe(password);
});

test.each([
  "\uFEFF[replicator]\npassword = secret\n",
  "[replicator]\rpassword = secret\r",
  "[replicator]\nPASSWORD = secret \n",
  "[replicator]\npassword\u00a0= secret\n",
])("the password is read from %j despite its unusual formatting", (text) => {
  expect(readPassword(write(text), "replicator")).toBe("secret");
});

test("an option file that includes itself does not cause an endless loop", () => {
  const file = write(`[replicator]\npassword = secret\n!include ${join(directory, "passwords")}\n`);
  expect(readPassword(file, "replicator")).toBe("secret");
});

test("a password file in the format of Interrex 0.2 can still be read", () => {
  expect(readLiteralPassword(write("[replicator]\npassword = se#c\\\\ret\n"), "replicator")).toBe("se#c\\\\ret");
});

const blank = fc.constantFrom("", "", " ", "\t", "  ");
const comment = fc.constantFrom("", "", "# note", " # it's = so", ' #"');
const noise = fc.string({ unit: fc.constantFrom(..."abnrst1ß#;=[]!\"\"''\\\\\\  \t".split("")), maxLength: 8 });
const joined = (...parts: fc.Arbitrary<string>[]) => fc.tuple(...parts).map((texts) => texts.join(""));
const value = fc.oneof(noise, ...['"', "'"].map((quote) => noise.map((text) => quote + text + quote)));
const names = fc.constantFrom("password", "Password", "ssl_ca", "loose-ssl-key");
const groups = fc.constantFrom("[replicator]", "[REPLICATOR]", "[replicator ]", "[replicator.db2]", "[other]");
const option = joined(blank, names, blank, fc.constant("="), blank, value, blank, comment);
const line = fc.oneof(
  { arbitrary: option, weight: 6 },
  joined(blank, groups, blank, comment),
  joined(blank, names, blank, comment),
  joined(blank, fc.constantFrom("#", ";"), noise),
  blank,
);
const file = fc
  .tuple(fc.array(line, { minLength: 20, maxLength: 40 }), fc.constantFrom("\n", "\r\n"))
  .map(([lines, end]) => ["[replicator]", ...lines].join(end));

const TOOLS = [
  { server: "MariaDB", path: "/usr/bin/my_print_defaults", args: [] },
  {
    server: "MySQL",
    path: join(process.env["INTERREX_MYSQL_BIN"] || "/opt/interrex-mysql/bin", "my_print_defaults"),
    args: ["--no-login-paths", "--show"],
  },
];

for (const { server, path, args } of TOOLS) {
  describe.skipIf(!existsSync(path))(
    `the agent's parser of option files, compared with my_print_defaults of ${server} (skipped if that is missing),`,
    () => {
      /** What the agent and the tool read, where these differ. */
      function differenceIn(text: string): string[] {
        const written = write(text);
        const { stdout } = spawnSync(path, [`--defaults-file=${written}`, ...args, "replicator"], { encoding: "utf8" });
        const read = readGroup(written, "replicator").map(
          ([name, said]) => `--${name}${said === null ? "" : `=${said}`}\n`,
        );
        return read.join("") === stdout ? [] : [read.join(""), stdout];
      }

      test("gives the same result for the example files", () => {
        for (const [text] of EXAMPLES) expect(differenceIn(text)).toEqual([]);
      });

      test("follows the same includes", () => {
        mkdirSync(join(directory, "more"), { recursive: true });
        const one = write("[replicator]\npassword = one\n[other]\n", "one");
        write("[replicator]\npassword = two\n", "more/two.cnf");
        write("[replicator]\npassword = three\n", "more/three.txt");
        expect(differenceIn(`[replicator]\n!include ${one}\nssl\n!includedir ${join(directory, "more")}\n`)).toEqual(
          [],
        );
      });

      test("gives the same result for randomly generated files", async () => {
        await fc.assert(
          fc.property(file, (text) => {
            expect(differenceIn(text)).toEqual([]);
          }),
          { seed: 1, numRuns: Number(process.env["FUZZ_RUNS"] ?? 50) },
        );
      });
    },
  );
}
