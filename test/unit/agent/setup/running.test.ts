/** A server that runs is recognised by every path to its data directory. */
import { spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { copyFileSync, existsSync, mkdirSync, symlinkSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { afterEach, beforeEach, expect, test } from "vitest";
import { freshDurable } from "#shared/core/member/state.ts";
import { removeMain, setupMain } from "../../../../agent/tools/setup/main.ts";
import { StateFile } from "../../../../agent/member/state/state-file.ts";
import { fileHost, type FileHost } from "./fixtures.ts";

const APPLY = { apply: true, json: false };

let host: FileHost;
/** The directory of the test's files. */
let at: string;
let server: ChildProcess;

/** A process like a postmaster, which accepts writes by its lock file and lets nobody in. */
beforeEach(async () => {
  host = fileHost({ id: "postgres\n", getent: "postgres:x:26:26::/var/lib/pgsql:/bin/bash\n" });
  at = host.root;
  Object.assign(host, { root: "", packagedUnits: [] });
  const data = join(at, "data");
  mkdirSync(join(at, "bin"));
  copyFileSync("/bin/sleep", join(at, "bin/postgres"));
  host.put("data/PG_VERSION", "15\n");
  host.put("data/postgresql.conf", "");
  symlinkSync(data, join(at, "link"));
  server = spawn(join(at, "bin/postgres"), ["600"], { cwd: data, stdio: "ignore" });
  await once(server, "spawn");
  const lock = [server.pid, data, 0, 5432, at, "*", "", "ready", ""].join("\n");
  writeFileSync(join(data, "postmaster.pid"), lock);
});

afterEach(async () => {
  const ended = once(server, "close");
  server.kill("SIGKILL");
  await ended;
  host.remove();
});

test.each(["link", "data/", "link/"])(
  "setup recognises the running server when its data directory is given through a symlink or with a trailing slash: %s",
  async (path) => {
    host.put("token", "rex_agent_alpha_1_2\n");
    const words = {
      dataservice: "alpha",
      host: "db1",
      coordinator: "https://interrex.example.com",
      tokenFile: join(at, "token"),
      address: "127.0.0.1",
      dataDirectory: join(at, path),
    };
    expect(await setupMain(words, { ...APPLY, apply: false }, host)).toBe(0);
    expect(host.said.join("")).toContain(`PostgreSQL ${join(at, "data")} runs and accepts writes.`);
  },
);

test.each(["link", "data/"])("removal is refused on a primary whose data directory is given as %s", async (path) => {
  const identity = { dataservice: "alpha", host: "db1" };
  mkdirSync(host.state, { recursive: true });
  new StateFile(host.state).write({ ...freshDurable(identity, "incarnation"), founded: true }, true);
  const text = [
    'dataservice = "alpha"',
    'host = "db1"',
    `state_directory = "${host.state}"`,
    "[server]",
    `data_directory = "${at}/${path}"`,
  ].join("\n");
  host.put("etc/interrex/agent.toml", text);
  expect(await removeMain(APPLY, host)).toBe(1);
  expect(host.said.join("")).toContain("db1 is the primary of alpha");
  expect(existsSync(join(host.configuration, "agent.toml"))).toBe(true);
});
