import { chmodSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterAll, expect, test } from "vitest";
import { PASSWORD_FILES } from "../../../../agent/tools/check/password-files.ts";
import type { AgentConfig, ServerConfig } from "../../../../agent/config/config.ts";
import { evaluateRequirements } from "../../../../agent/engine/requirements.ts";

const directory = mkdtempSync(join(tmpdir(), "interrex-passwords-"));
afterAll(() => rmSync(directory, { recursive: true }));

async function saidOf(engine: string, text: string): Promise<string> {
  const password_file = join(directory, "passwords");
  writeFileSync(password_file, text, { mode: 0o600 });
  return JSON.stringify(
    await evaluateRequirements(PASSWORD_FILES, { server: { engine, password_file } as ServerConfig }),
  );
}

test.each([
  ["postgres", "*:*:*:a:s3cret\r*:*:*:b:s3cret\r", "line 1 has CR alone"],
  ["postgres", "# note\r*:*:*:b:s3cret\r", "line 1 has CR alone"],
  ["postgres", "# note\n*:*:*:a:s3cret \n", "line 2 has a space before or after the password"],
  ["postgres", "*:*:*: a:s3cret\n", "line 1 has a space before or after the user"],
  ["postgres", "*:*:*:a:s3cret\u00a0\r\n", "line 1 has a no-break space"],
  ["mysql", "[a]\npassword = s3cret\u00a0\n", "line 2 has a no-break space"],
  ["mariadb", "[a]\npassword = “s3cret”\n", "line 2 has curly quotes"],
  ["mariadb", "[\0a\0]\0\n\0", "line 1 is in UTF-16"],
])(
  "--check finds the formatting mistake in the %s password file %j, and does not show the password: %s",
  async (engine, text, found) => {
    const said = await saidOf(engine, text);
    expect(said).toContain(found);
    expect(said).not.toContain("s3cret");
  },
);

test.each([
  ["postgres", "# “note” \r\n*:*:*:a:two wörds\\: x\r\n\r\n"],
  ["mysql", "\uFEFF[a]\rPASSWORD\u00a0= s3cret \r# “note”\r"],
])("the %s password file %j causes no finding", async (engine, text) => {
  expect(await saidOf(engine, text)).toBe("[]");
});

test("a password file that the connector ignores is reported, with the remedy", async () => {
  const password_file = join(directory, "applications");
  const connector = { keep_sessions: true, password_file } as NonNullable<AgentConfig["connector"]>;
  expect(await evaluateRequirements(PASSWORD_FILES, { connector })).toMatchObject([
    { found: expect.stringContaining("(ENOENT)") },
  ]);
  writeFileSync(password_file, "*:*:*:app:s3cret\n", { mode: 0o600 });
  expect(await evaluateRequirements(PASSWORD_FILES, { connector })).toEqual([]);
  chmodSync(password_file, 0o640);
  expect(await evaluateRequirements(PASSWORD_FILES, { connector })).toMatchObject([
    { level: "warning", remedy: `chmod 600 ${password_file}` },
  ]);
});
