/** Whether an agent counts on a lease firewall: it looks at the kernel, the Unix socket, and the server's network namespace. */
import { spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import {
  chmodSync,
  chownSync,
  copyFileSync,
  mkdirSync,
  mkdtempSync,
  readlinkSync,
  rmSync,
  writeFileSync,
} from "node:fs";
import { createServer, type AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { setImmediate as turn } from "node:timers/promises";
import { pino } from "pino";
import { afterEach, beforeEach, describe, expect, test } from "vitest";
import { readClocks } from "../../../agent/os/clocks.ts";
import { ConfigError, readConfig, type AgentConfig, type ServerConfig } from "../../../agent/config/config.ts";
import { findFirewall, FIREWALL, checkFirewall } from "../../../agent/member/firewall/find.ts";
import { checkToJson, toEngineCheck } from "../../../agent/engine/requirements.ts";
import { LeaseFirewall, listFirewalls } from "../../../agent/member/firewall/lease-firewall.ts";
import { findRunningPostmaster } from "../../../agent/engine/postgres/host/postmaster.ts";

const trial = await new LeaseFirewall({ table: "interrex_trial", port: 1 }, readClocks).probe();
const whyNot = trial.ok ? "" : ` (not here: ${trial.detail})`;
const NOBODY = 65_534;
/** Nothing listens there. */
const UNUSED_PORT = 1;
const ONLY_TCP = { isEnabled: true, isRequired: false, canBeBypassed: true };
const LOG = pino({ level: "silent" });

// Spec: KERNEL-5
describe.skipIf(!trial.ok)(`an agent's check of its lease firewall${whyNot}`, () => {
  let directory: string;
  let server: ChildProcess | null;
  let port: number;
  let connector: string[];

  beforeEach(() => {
    port = UNUSED_PORT;
    connector = [];
    directory = mkdtempSync(join(tmpdir(), "interrex-firewall-"));
    server = null;
    for (const name of ["data", "run"]) mkdirSync(join(directory, name), { mode: 0o700 });
  });

  afterEach(async () => {
    if (server && server.exitCode === null && server.signalCode === null) {
      server.kill("SIGKILL");
      await once(server, "exit");
    }
    rmSync(directory, { recursive: true, force: true });
  });

  function configured(leaseFirewall: "auto" | "off" | "require"): { config: AgentConfig; its: ServerConfig } {
    const path = join(directory, "agent.toml");
    const lines = [
      'dataservice = "alpha"',
      'host = "db1"',
      'coordinator = "http://127.0.0.1:8790"',
      'token = "secret"',
      'state_directory = "state"',
      "[server]",
      'data_directory = "data"',
      'bin_directory = "/usr/lib/postgresql/15/bin"',
      'socket_directory = "run"',
      `port = ${port}`,
      'log_file = "server.log"',
      `kernel_door = "${leaseFirewall}"`,
      ...connector,
    ];
    writeFileSync(path, lines.join("\n"), { mode: 0o600 });
    const config = readConfig(path);
    if (!config.server) throw new Error("a server was configured");
    return { config, its: config.server };
  }

  /** How the agent begins with its firewall; the complaint where it does not begin at all. */
  async function begun(leaseFirewall: "auto" | "off" | "require"): Promise<unknown> {
    const { config, its } = configured(leaseFirewall);
    try {
      const found = await findFirewall(config, its, { lease: null, log: LOG });
      const { isEnabled, isRequired, canBeBypassed } = found.asFound;
      return { isEnabled, isRequired, ...(canBeBypassed && { canBeBypassed }) };
    } catch (error) {
      if (error instanceof ConfigError) return error.lines.join();
      throw error;
    }
  }

  async function checked(leaseFirewall: "auto" | "off" | "require"): Promise<{ ok: boolean; detail: string }> {
    const { config, its } = configured(leaseFirewall);
    const { ok, detail } = checkToJson(toEngineCheck(FIREWALL, await checkFirewall(config, its)));
    return { ok, detail };
  }

  test("relies on the firewall if clients cannot bypass it, and the check creates no rules", async () => {
    expect(await begun("auto")).toEqual({ isEnabled: true, isRequired: false });
    expect(await begun("require")).toEqual({ isEnabled: true, isRequired: true });
    expect(await checked("require")).toMatchObject({ ok: true });
    expect(await listFirewalls()).not.toContain(`interrex_alpha_db1_${UNUSED_PORT}`);
  });

  test("does not rely on a disabled firewall, but can still remove one that an earlier agent has left", async () => {
    expect(await begun("off")).toEqual({ isEnabled: false, isRequired: false });
    expect(await checked("off")).toMatchObject({ ok: true });
  });

  test.each([
    ["whose socket others may reach", () => chmodSync(join(directory, "run"), 0o750), "mode 700"],
    [
      "whose socket is in another account's directory",
      () => chownSync(join(directory, "run"), NOBODY, NOBODY),
      "mode 700",
    ],
    ["whose socket's directory is not there", () => rmSync(join(directory, "run"), { recursive: true }), "ENOENT"],
  ])("closes only TCP, and does not rely on that, for a server %s", async (_, spoil, why) => {
    spoil();
    expect(await begun("auto")).toEqual(ONLY_TCP);
    expect(await checked("auto")).toEqual({ ok: true, detail: expect.stringContaining(why) as string });
    expect(await begun("require")).toContain(why);
    expect(await checked("require")).toMatchObject({ ok: false });
  });

  test("trusts the firewall only under the setting `require` if other users can reach the server's Unix socket", async () => {
    writeFileSync(join(directory, "data/postgresql.conf"), `unix_socket_directories = '${tmpdir()}'\n`);
    expect(await begun("auto")).toEqual(ONLY_TCP);
    const why = expect.stringContaining(`${tmpdir()} can be entered by others`) as string;
    expect(await checked("auto")).toEqual({ ok: true, detail: why });
    expect(await begun("require")).toEqual({ isEnabled: true, isRequired: true });
  });

  /** A process that must be taken for the server; in a network namespace of its own, or in ours. */
  async function running(isElsewhere: boolean): Promise<void> {
    const program = join(directory, "postgres");
    copyFileSync("/bin/sleep", program);
    const data = join(directory, "data");
    server = isElsewhere
      ? spawn("unshare", ["--net", program, "60"], { cwd: data, stdio: "ignore" })
      : spawn(program, ["60"], { cwd: data, stdio: "ignore" });
    await once(server, "spawn");
    const { pid = 0 } = server;
    writeFileSync(join(data, "postmaster.pid"), `${pid}\n${data}\n`);
    while (findRunningPostmaster(data)?.pid !== pid) await turn();
    expect(readlinkSync(`/proc/${pid}/ns/net`) === readlinkSync("/proc/self/ns/net")).toBe(!isElsewhere);
  }

  test("does not rely on the firewall if the server is in another network namespace", async () => {
    await running(true);
    expect(await begun("auto")).toEqual({ isEnabled: false, isRequired: false });
    expect(await begun("require")).toContain("another network namespace");
  });

  test("trusts the firewall only under the setting `require` if another program listens on the server's port", async () => {
    const other = createServer().listen(0, "127.0.0.1");
    await once(other, "listening");
    ({ port } = other.address() as AddressInfo);
    expect(await begun("auto")).toEqual({ isEnabled: false, isRequired: false });
    expect(await begun("require")).toEqual({ isEnabled: true, isRequired: true });
    chmodSync(join(directory, "run"), 0o755);
    expect(await begun("auto")).toEqual({ isEnabled: false, isRequired: false });
    chmodSync(join(directory, "run"), 0o700);
    other.close();
    await once(other, "close");
    expect(await begun("auto")).toEqual({ isEnabled: true, isRequired: false });
    connector = ["[connector]", `port = ${port}`];
    const why = expect.stringContaining("the connector of this host") as string;
    expect(await checked("auto")).toEqual({ ok: true, detail: why });
  });

  test("relies on the firewall if the server runs in the agent's network namespace", async () => {
    await running(false);
    expect(await begun("require")).toEqual({ isEnabled: true, isRequired: true });
  });
});
