/** Other managers of a server are a danger while they run, and not by what they leave behind. */
import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { chmodSync, copyFileSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { afterEach, beforeEach, expect, test } from "vitest";
import { readProcessTitle } from "../../../../../agent/os/processes.ts";
import { isManagerUnit } from "../../../../../agent/os/managers.ts";
import { MANAGERS_LIBRARY, OTHER_MANAGER } from "../../../../../agent/engine/postgres/check/managers.ts";
import type { CheckFinding } from "../../../../../agent/engine/requirements.ts";
import { detectManager } from "../../../../../agent/member/watch/other-manager.ts";

const checkManagers = (dataDirectory: string, units: string) =>
  OTHER_MANAGER.evaluate({ dataDirectory, units }) as CheckFinding;
const checkManagersLibrary = (libraries: string, units: string) =>
  MANAGERS_LIBRARY.evaluate({ settings: { shared_preload_libraries: libraries }, units }) as CheckFinding;
const findsManager = ({ level }: CheckFinding) => level === "fail";

let directory: string;
beforeEach(() => {
  directory = mkdtempSync(join(tmpdir(), "interrex-managers-"));
});
afterEach(() => rmSync(directory, { recursive: true }));

/** Node reports a start before the kernel has given the process its new name and words. */
async function untilNamed({ pid }: ChildProcess, name: string): Promise<void> {
  await expect.poll(() => readProcessTitle(pid ?? 0), { timeout: 5_000, interval: 2 }).toContain(name);
}

/** What `look` finds while a program of this name runs, and after it has ended. */
async function around<T>(program: string, args: string[], look: () => T): Promise<[during: T, after: T]> {
  const running = spawn(join(directory, program), args, { stdio: "ignore" });
  await untilNamed(running, program);
  const during = look();
  const ended = once(running, "close");
  running.kill("SIGKILL");
  await ended;
  return [during, look()];
}

test.each([
  ["patroni", "postgresql.base.conf", "patronictl pause"],
  ["pg_autoctl", "postgresql-auto-failover.conf", "on the primary's last"],
])("%s counts as another manager only while it runs", async (program, file, remedy) => {
  copyFileSync("/bin/sleep", join(directory, program));
  const look = () => checkManagers(directory, directory);
  expect((await around(program, ["60"], look)).map(findsManager)).toEqual([false, false]);
  writeFileSync(join(directory, file), "");
  const [during, after] = await around(program, ["60"], look);
  expect(findsManager(during)).toBe(true);
  expect(during.remedy).toContain(remedy);
  // The server needs the file for its next start.
  expect(during.remedy).toContain(`Leave ${file} where it is`);
  expect(findsManager(after)).toBe(false);
});

test("a manager that is enabled at boot counts even if it is not running", () => {
  writeFileSync(join(directory, "patroni.dynamic.json"), "{}");
  mkdirSync(join(directory, "multi-user.target.wants"));
  writeFileSync(join(directory, "multi-user.target.wants", "patroni@15-main.service"), "");
  const check = checkManagers(directory, directory);
  expect(check.found).toContain("starts with this host");
  expect(check.remedy).toContain("disable --now patroni@15-main.service");
});

test("repmgrd counts as a manager only if the server has loaded its library", async () => {
  copyFileSync("/bin/sleep", join(directory, "repmgrd"));
  const look = () =>
    ["pg_stat_statements", "pg_stat_statements, repmgr"].map((libraries) =>
      findsManager(checkManagersLibrary(libraries, directory)),
    );
  expect(await around("repmgrd", ["60"], look)).toEqual([
    [false, true],
    [false, false],
  ]);
});

test("Debian's repmgrd counts as enabled at boot through its init script, if its defaults file enables it", () => {
  const units = join(directory, "systemd/system");
  for (const path of ["systemd/system", "default", "rc2.d"]) mkdirSync(join(directory, path), { recursive: true });
  const look = (link: string, enabled: string, dataDirectory = directory) => {
    writeFileSync(join(directory, "repmgr.conf"), `data_directory='${dataDirectory}'\n`);
    const lines = ["#REPMGRD_ENABLED=yes", `REPMGRD_ENABLED=${enabled}`, `REPMGRD_CONF="${directory}/repmgr.conf"`];
    writeFileSync(join(directory, "default/repmgrd"), lines.join("\n"));
    writeFileSync(join(directory, "rc2.d", link), "");
    const { present } = detectManager({ engine: "postgres", data_directory: directory }, units);
    rmSync(join(directory, "rc2.d", link));
    return present;
  };
  expect(look("S01repmgrd", "yes")).toEqual({
    how: "repmgr starts with the host",
    remedy: expect.stringContaining("`systemctl disable --now repmgrd.service`"),
  });
  const others = [look("S01repmgrd", "no"), look("K01repmgrd", "yes"), look("S01repmgrd", "yes", "/srv/other")];
  expect(others).toEqual([null, null, null]);
});

test.each([
  ["patroni.service", true],
  ["patroni@15-main.service", true],
  ["postgresql-15.service", false],
])("%s is recognised as a manager's unit: %s", (unit, isIts) => {
  expect(isManagerUnit(unit)).toBe(isIts);
});

test("a running Patroni is detected by the name of its script, although its process is named python3", async () => {
  writeFileSync(join(directory, "patroni.dynamic.json"), "{}");
  copyFileSync("/bin/sh", join(directory, "python3"));
  writeFileSync(join(directory, "patroni"), "read line\n");
  chmodSync(join(directory, "patroni"), 0o755);
  const running = spawn(join(directory, "python3"), [join(directory, "patroni"), "/etc/patroni/config.yml"]);
  await untilNamed(running, "python3");
  expect(findsManager(checkManagers(directory, directory))).toBe(true);
  running.stdin.end();
  await once(running, "close");
});

const stateOf = () => detectManager({ engine: "postgres", data_directory: directory }, directory).manager.state;

/** What `look` finds beside a program with this configuration. */
async function beside<T>(program: string, configuration: string, look: () => T): Promise<T> {
  copyFileSync("/bin/sh", join(directory, program));
  writeFileSync(join(directory, "config.yml"), configuration);
  const running = spawn(join(directory, program), ["-c", "read line", join(directory, "config.yml")]);
  await untilNamed(running, program);
  const seen = look();
  running.stdin.end();
  await once(running, "close");
  return seen;
}

// Spec: FOUND-13
test("Patroni counts as active unless patroni.dynamic.json says that it is paused", async () => {
  const own = `postgresql:\n  # data_dir: /old\n  data_dir: "${directory}/"\n`;
  // While it makes the data directory again, nothing of it is there.
  expect(await beside("patroni", own, stateOf)).toBe("acting");
  for (const [text, state] of [
    ['{"pause": true}', "paused"],
    ['{"pause": false}', "acting"],
    ['{"pau', "acting"],
  ] as const) {
    writeFileSync(join(directory, "patroni.dynamic.json"), text);
    expect(await beside("patroni", own, stateOf)).toBe(state);
  }
});

// Spec: FOUND-14
test("another server's Patroni, and a unit whose conditions fail, do not count as this server's manager", async () => {
  writeFileSync(join(directory, "patroni.dynamic.json"), "{}");
  mkdirSync(join(directory, "multi-user.target.wants"));
  const unit = (name: string, text: string) => writeFileSync(join(directory, "multi-user.target.wants", name), text);
  unit("patroni.service", `ConditionPathExists=${directory}/none.yml\n`);
  unit("patroni@config.service", `ExecStart=/usr/bin/patroni ${directory}/%i.yml\n`);
  expect(await beside("patroni", "postgresql:\n  data_dir: /srv/other\n", stateOf)).toBe("none");
  writeFileSync(join(directory, "config.yml"), `postgresql:\n  data_dir: ${directory}\n`);
  expect(checkManagers(directory, directory).remedy).toContain("disable --now patroni@config.service`");
});

// Spec: FOUND-13
test("on MySQL, the agent reports it as unknown whether another failover manager is active, even if it finds orchestrator running", async () => {
  const look = () => detectManager({ engine: "mysql", data_directory: directory }).manager;
  expect(look()).toMatchObject({ state: "unknown", name: "" });
  expect(await beside("orchestrator", "", look)).toMatchObject({ state: "unknown", name: "orchestrator" });
});
