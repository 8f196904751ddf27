/** Which configuration `rex agent` uses. */
import { fileURLToPath } from "node:url";
import { expect, test } from "vitest";
import { resolveConfigPath } from "../../../cli/commands/process.ts";

const THERE = fileURLToPath(import.meta.url);
const CALL = { operands: [], options: {} };

test("the file that was named comes before the usual one", () => {
  expect(resolveConfigPath({ ...CALL, options: { config: "mine.toml" } }, THERE)).toBe("mine.toml");
  expect(resolveConfigPath(CALL, THERE)).toBe(THERE);
});

test("where neither is there, the usual one is named", () => {
  expect(() => resolveConfigPath(CALL, `${THERE}.missing`)).toThrow(
    `--config is missing, and there is no ${THERE}.missing`,
  );
});
