/** Spec: FOUND-12 */
import { mkdirSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { deleteState, keptIn } from "../../../agent/tools/setup/purge.ts";

test("a purge deletes the agent's files, half-written ones too, and nothing else in their directory", async () => {
  const directory = mkdtempSync(join(tmpdir(), "interrex-purge-"));
  onTestFinished(() => rmSync(directory, { recursive: true }));
  const own = [
    "state.json",
    "check.json",
    "secrets.json.interrex",
    "connector.pem",
    "agent.lock",
    "agent.sock",
    "reserve.0",
  ];
  const others = ["guardian-notes.txt", "mysqld.pid", "postgres.log", "server-key.pem", "settings.json"];
  for (const name of [...own, ...others]) writeFileSync(join(directory, name), "");
  mkdirSync(join(directory, "diverged"));
  const kept = keptIn(directory).toSorted();
  for (const change of deleteState(directory)) await change.apply();
  expect(readdirSync(directory).toSorted()).toEqual(others);
  expect(kept).toEqual(others);
});
