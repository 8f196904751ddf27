/** Servers of Debian's packages, started by an agent that runs as root: they have what their package gives them. */
import { chownSync, existsSync, readFileSync, statSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { afterEach, describe, expect, test } from "vitest";
import { buildServerCommand } from "../../../agent/engine/postgres/host/programs.ts";
import { serverProcesses, readProcessTitle } from "../../../agent/os/processes.ts";
import { STRANGER } from "../../unit/agent/certificates.ts";
import { run } from "../../support/servers/disks.ts";
import { until } from "../../support/harness/until.ts";
import { environmentOf, hasPackages, makeShared, PackagedServer } from "./packaged.ts";

describe.skipIf(!hasPackages)("a server of Debian's package (skipped without it, and without root)", () => {
  let server: PackagedServer;
  afterEach(() => server.remove());

  test("starts and restarts with the configuration outside its data directory", async () => {
    server = await PackagedServer.make(["work_mem = '7MB'"]);
    for (const prepare of [() => server.startAsPackaged(), () => {}]) {
      prepare();
      expect(await server.startByAgent()).toEqual({ ok: true });
      expect(server.ask("SHOW work_mem")).toBe("7MB");
      expect(server.ask("SHOW hba_file")).toBe(`${server.configuration}/pg_hba.conf`);
      expect(server.ask("SHOW external_pid_file")).toBe(`/var/run/postgresql/15-${server.name}.pid`);
      expect(server.ask("SELECT pg_is_in_recovery()")).toBe("t");
    }
  });

  test("that was never started is found by its data directory", async () => {
    server = await PackagedServer.make(["work_mem = '7MB'"]);
    expect(await server.startByAgent()).toEqual({ ok: true });
    expect(server.ask("SHOW work_mem")).toBe("7MB");
  });

  test("that is down is started by the command that `--check` prints", async () => {
    server = await PackagedServer.make();
    const engine = server.engine();
    const line = async () => (await engine.check()).find(({ name }) => name === "server answers");
    const [, words = ""] = /^pg_ctlcluster (.*), or /.exec((await line())?.remedy ?? "") ?? [];
    expect(words).toMatch(/ start$/);
    run("pg_ctlcluster", "--skip-systemctl-redirect", ...words.split(" "));
    await until("the server answers", async () => (await line())?.ok === true);
  });

  test("runs with its account's groups, home and environment, and inherits nothing from the agent", async () => {
    const key = (of: PackagedServer) => join(of.directory, "server.key");
    server = await PackagedServer.make();
    writeFileSync(key(server), STRANGER.key, { mode: 0o640 });
    chownSync(key(server), 0, groupOf("ssl-cert"));
    writeFileSync(join(server.directory, "server.crt"), STRANGER.cert, { mode: 0o644 });
    const certificate = join(server.directory, "server.crt");
    server.configure("ssl = on", `ssl_key_file = '${key(server)}'`, `ssl_cert_file = '${certificate}'`);
    writeFileSync(join(server.configuration, "environment"), "PG_OOM_ADJUST_VALUE = 200\nGREETING = 'it''s a $day'\n");
    process.env["INTERREX_TEST_TOKEN"] = "secret";
    try {
      expect(await server.startByAgent()).toEqual({ ok: true });
    } finally {
      delete process.env["INTERREX_TEST_TOKEN"];
    }
    expect(server.ask("SHOW ssl")).toBe("on");
    const { postmaster } = server;
    expect(statSync(`/proc/${postmaster}`).uid).toBe(statSync(server.dataDirectory).uid);
    const environment = environmentOf(postmaster);
    expect(environment).toMatchObject({ HOME: "/var/lib/postgresql", USER: "postgres", GREETING: "it's a $day" });
    expect(environment).not.toHaveProperty("INTERREX_TEST_TOKEN");
    // Its own file gives nothing to a process that is root's still.
    const runAs = { uid: 1, gid: 1 };
    expect(buildServerCommand({ dataDirectory: server.dataDirectory, runAs }, "x", []).env).not.toHaveProperty(
      "GREETING",
    );
    expect(buildServerCommand({ dataDirectory: server.dataDirectory, runAs: null }, "x", []).env).not.toHaveProperty(
      "GREETING",
    );
    const children = serverProcesses(server.dataDirectory).filter((pid) =>
      / (?:checkpointer|background writer|startup)\b/.test(readProcessTitle(pid)),
    );
    expect(children.length).toBeGreaterThan(2);
    for (const pid of children) expect(readFileSync(`/proc/${pid}/oom_score_adj`, "utf8")).toBe("200\n");
    expect(Number(readFileSync(`/proc/${postmaster}/oom_score_adj`, "utf8"))).toBeLessThanOrEqual(0);
  });

  test("listens in its own socket directories and the agent's, which are recreated if missing", async () => {
    server = await PackagedServer.make();
    const [shared, own] = [makeShared(join(server.directory, "shared")), join(server.directory, "own")];
    chownSync(shared, statSync(server.dataDirectory).uid, 0);
    server.configure(`unix_socket_directories = '/var/run/postgresql, ${shared}, ${join(shared, "gone")}'`);
    expect(await server.startByAgent({ socket_directory: own })).toEqual({ ok: true });
    for (const directory of ["/var/run/postgresql", shared, join(shared, "gone"), own])
      expect(server.ask("SELECT 1", directory)).toBe("1");
    expect((statSync(join(shared, "gone")).mode & 0o7777).toString(8)).toBe("2775");
    expect((statSync(own).mode & 0o7777).toString(8)).toBe("700");
  });

  test("keeps the operator's start options, and does not accumulate the agent's", async () => {
    server = await PackagedServer.make();
    server.startAsPackaged("-o", "-c work_mem=9MB -N 55");
    for (let times = 0; times < 2; times += 1) {
      expect(await server.startByAgent()).toEqual({ ok: true });
      expect([server.ask("SHOW work_mem"), server.ask("SHOW max_connections")]).toEqual(["9MB", "55"]);
    }
    const started = readFileSync(join(server.dataDirectory, "postmaster.opts"), "utf8");
    for (const once of ["recovery_target=", "unix_socket_directories=", "work_mem=", "config_file="])
      expect(started.split(once)).toHaveLength(2);
    expect(existsSync("/var/run/postgresql")).toBe(true);
  });
});

function groupOf(name: string): number {
  const line = readFileSync("/etc/group", "utf8")
    .split("\n")
    .find((each) => each.startsWith(`${name}:`));
  if (!line) throw new Error(`no group ${name}`);
  return Number(line.split(":")[2]);
}
