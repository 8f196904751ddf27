/** The console reads a handwritten `interrex.env` as `npm run deploy` does. */
import { expect, test } from "vitest";
import { parseEnvFile } from "../../../cli/env-file.ts";
import { resolveSettings } from "../../../cli/settings.ts";

const readToken = (text: string): string | null => resolveSettings({ config: "/dev/null", token: text }, {}).token;

test.each([
  "ADMIN_TOKEN=a#b=c",
  "\uFEFFADMIN_TOKEN=a#b=c\r\nSECRET=s\r\n",
  "# ADMIN_TOKEN=old\n\n  export ADMIN_TOKEN = a#b=c  # the new one\n",
  'ADMIN_TOKEN="a#b=c" # "quoted"',
  "ADMIN_TOKEN='a#b=c'#comment",
  "ADMIN_TOKEN=\nOTHER_ADMIN_TOKEN=other\nADMIN_TOKEN=a#b=c\n",
])("reads the token from the env file %j", (text) => {
  expect([parseEnvFile(text)["ADMIN_TOKEN"], readToken(text)]).toEqual(["a#b=c", "a#b=c"]);
});

test.each(["SECRET=never-sent", "ADMIN_TOKEN= # to do\nSECRET=s"])(
  "rejects the env file %j, which has no token",
  (text) => {
    expect(() => readToken(text)).toThrow("has no ADMIN_TOKEN");
  },
);

test("a token that ends in an equals sign is not mistaken for an env file", () => {
  expect(readToken("c2VzYW1lIHNlc2FtZQ==")).toBe("c2VzYW1lIHNlc2FtZQ==");
});
