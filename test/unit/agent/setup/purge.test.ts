/** Spec: FOUND-12 */
import { existsSync, mkdirSync, mkdtempSync, readdirSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { once } from "node:events";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { freshDurable } from "#shared/core/member/state.ts";
import { deleteState, listKeptFiles, checkSafeToPurge } from "../../../../agent/tools/setup/purge.ts";
import { removeCoordinatorMain } from "../../../../selfhost/main.ts";
import { COORDINATOR_STATE } from "../../../../selfhost/setup/unit.ts";
import { fileHost } from "./fixtures.ts";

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
  const kept = listKeptFiles(directory).toSorted();
  for (const change of deleteState(directory)) await change.apply();
  expect(readdirSync(directory).toSorted()).toEqual(others);
  expect(kept).toEqual(others);
});

test.for([
  [401, "unauthorized", true],
  [404, "unknown-dataservice", true],
  [500, "internal", false],
] as const)("after the coordinator's response %i %s, a purge may proceed: %s", async ([status, code, mayProceed]) => {
  const coordinator = createServer((request, response) => {
    response.statusCode = request.url === "/healthz" ? 200 : status;
    response.end(JSON.stringify({ code, detail: "" }));
  }).listen(0, "127.0.0.1");
  await once(coordinator, "listening");
  const host = fileHost();
  onTestFinished(() => {
    coordinator.close();
    host.remove();
  });
  const url = `http://127.0.0.1:${(coordinator.address() as AddressInfo).port}`;
  const top = `dataservice = "alpha"\nhost = "db2"\ncoordinator = "${url}"\ntoken = "rex_agent_alpha_1_2"`;
  host.put("etc/interrex/agent.toml", `${top}\nstate_directory = "state"\n[connector]\nport = 6432\n`);
  const state = { ...freshDurable({ dataservice: "alpha", host: "db2" }, "incarnation"), founded: true };
  const outcome = await checkSafeToPurge(host, state, { isPrimary: false, isForced: false }).catch(String);
  expect(String(outcome)).toMatch(mayProceed ? /^false$/ : /add --force/);
});

test.for([
  ["var/lib/private/interrex-coordinator", []],
  ["srv", ["backup.json", "objects.2026"]],
  ["var/lib/interrex-coordinator", ["backup.json"]],
] as const)("the removal of a coordinator in %s deletes only its own files", async ([directory, others]) => {
  const host = fileHost();
  onTestFinished(host.remove);
  const own = ["secrets.json", "secrets.json.4711", "ca-key.pem", "ca.pem", "server.pem", "lock", "objects/a.sqlite"];
  for (const name of [...own, ...others]) host.put(join(directory, name), "");
  const [target, state] = [join(host.root, directory), join(host.root, COORDINATOR_STATE)];
  mkdirSync(join(host.root, "var/lib"), { recursive: true });
  if (target !== state) symlinkSync(target, state);
  const remove = () =>
    removeCoordinatorMain({ isForced: false, reporting: async () => [] }, { apply: true, json: false }, host);
  expect(await remove()).toBe(0);
  expect(existsSync(target) ? readdirSync(target).toSorted() : null).toEqual(others.length > 0 ? others : null);
  expect(host.said.splice(0).join("").includes(`${target} stays`)).toBe(others.length > 0);
  expect(await remove()).toBe(0);
  expect(host.said.join("")).toContain("No coordinator is set up");
});
