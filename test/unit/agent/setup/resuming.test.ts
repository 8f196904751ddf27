/** What setup says and keeps when it cannot finish in one run. */
import { existsSync, rmSync, statSync } from "node:fs";
import { join } from "node:path";
import { afterEach, beforeEach, expect, test } from "vitest";
import { formatJoinLine } from "#shared/protocol/join.ts";
import { SetupError } from "../../../../agent/os/file-changes.ts";
import { buildRestartTask, type Plan } from "../../../../agent/tools/setup/changes.ts";
import { findKeptLine, keepLine, settleLine } from "../../../../agent/tools/setup/join-line.ts";
import { runPlan } from "../../../../agent/tools/setup/run-plan.ts";
import { mergeRestarts } from "../../../../agent/tools/setup/tasks.ts";
import { fileHost, type FileHost } from "./fixtures.ts";

const LINE = {
  coordinator: "https://interrex.example.com",
  fingerprint: null,
  dataservice: "alpha",
  host: "db1",
  token: "rex_agent_alpha_1_2",
};

let host: FileHost;

beforeEach(() => void (host = fileHost()));
afterEach(() => host.remove());

const reboot = (): void => rmSync(`${host.lockFile}.join-line`, { force: true });

test("a setup that is refused remembers the secret line for --join only until a reboot, and writes nothing into /etc", () => {
  keepLine(host, LINE);
  settleLine(host);
  expect([findKeptLine(host), existsSync(host.configuration)]).toEqual([formatJoinLine(LINE), false]);
  reboot();
  expect(findKeptLine(host)).toBeNull();
});

test("a setup that has begun remembers the secret line for --join through a reboot, until the agent is configured", () => {
  const file = join(host.configuration, "join-line");
  keepLine(host, LINE);
  host.put("etc/interrex/token", LINE.token);
  settleLine(host);
  reboot();
  expect([findKeptLine(host), statSync(file).mode & 0o777]).toEqual([formatJoinLine(LINE), 0o600]);
  host.put("etc/interrex/agent.toml", "");
  settleLine(host);
  expect([findKeptLine(host), existsSync(file)]).toEqual([null, false]);
});

test.each([true, false])(
  "when setup is refused after it has already changed something, its message omits 'Nothing was changed' (json: %s)",
  async (json) => {
    const refuse = (): Promise<Plan> => Promise.reject(new SetupError(["it is unfit. Nothing was changed."]));
    const changes = [{ what: "write a file", details: [], apply: () => {} }];
    const plan = async (): Promise<Plan> => ({ found: [], changes, tasks: [], next: { what: "go on", plan: refuse } });
    expect(await runPlan(host, { apply: true, json }, plan)).toBe(1);
    expect(host.said.join("")).toMatch(/write a file[^]*it is unfit\.(?! Nothing)/);
    await runPlan(host, { apply: true, json }, refuse);
    expect(host.said.at(-1)).toContain("it is unfit. Nothing was changed.");
  },
);

test("setup merges all the operator's tasks that a server restart would settle into one restart task, and keeps the other tasks", () => {
  const restart = buildRestartTask("postgresql@17-main.service");
  const archive = { why: "archive_mode needs a restart", lines: [], requirement: "archive-mode" };
  const pending = { why: "settings wait", lines: [], requirement: "server-configuration", isAdvice: true };
  const broken = { why: "a line is invalid", lines: [], requirement: "server-configuration" };
  expect(mergeRestarts([archive, restart, pending, broken, restart])).toEqual([restart, broken]);
  expect(mergeRestarts([archive, pending])).toEqual([archive, pending]);
});
