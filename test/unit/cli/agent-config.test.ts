/** Which configuration `rex agent` uses. */
import { fileURLToPath } from "node:url";
import { expect, test } from "vitest";
import { resolveConfigPath } from "../../../cli/commands/process.ts";

const THERE = fileURLToPath(import.meta.url);
const CALL = { operands: [], options: {} };

test("--config takes precedence over the default configuration file", () => {
  expect(resolveConfigPath({ ...CALL, options: { config: "mine.toml" } }, THERE)).toBe("mine.toml");
  expect(resolveConfigPath(CALL, THERE)).toBe(THERE);
});

test("without --config and without the default file, the error names the default path", () => {
  expect(() => resolveConfigPath(CALL, `${THERE}.missing`)).toThrow(
    `--config is missing, and there is no ${THERE}.missing`,
  );
});
