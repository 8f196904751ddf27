/** What an agent knows of the rules that an earlier one has left, where `nft` does not answer. */
import { chmodSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { pino } from "pino";
import { afterAll, beforeEach, describe, expect, test, vi } from "vitest";
import type { FirewallState, HeldLease } from "#shared/core/member/state.ts";
import { readBootId, readClocks } from "../../../../agent/os/clocks.ts";
import { readConfig } from "../../../../agent/config/config.ts";

const directory = mkdtempSync(join(tmpdir(), "interrex-record-"));
const TABLE = "interrex_alpha_db1_5432";
const CONFIGURATION = `
dataservice = "alpha"
host = "db1"
coordinator = "http://127.0.0.1:8790"
token = "secret"
state_directory = "state"
[server]
data_directory = "data"
bin_directory = "/usr/lib/postgresql/15/bin"
socket_directory = "run"
port = 5432
log_file = "server.log"
`;
const UNKNOWN = { requested: null, installed: null };
const NONE = { requested: { kind: "none" }, installed: { kind: "none" } };

// The module reads the path when it is loaded. This program stands for nft, and ends with the status of a file.
vi.stubEnv("PATH", `${directory}:${process.env["PATH"]}`);
writeFileSync(join(directory, "nft"), `#!/bin/sh\nread -r line\nexit $(cat ${directory}/status)\n`);
chmodSync(join(directory, "nft"), 0o755);
const { LeaseFirewall } = await import("../../../../agent/member/firewall/lease-firewall.ts");
const { FirewallRecord } = await import("../../../../agent/member/firewall/record.ts");
const { findFirewall } = await import("../../../../agent/member/firewall/find.ts");

afterAll(() => {
  vi.unstubAllEnvs();
  rmSync(directory, { recursive: true, force: true });
});

beforeEach(() => {
  rmSync(join(directory, "state"), { recursive: true, force: true });
  mkdirSync(join(directory, "state"));
});

function nftWorks(works: boolean): void {
  writeFileSync(join(directory, "status"), works ? "0" : "1");
}

function leaseOf(bootId = readBootId()): HeldLease {
  return { epoch: 1, ttlMs: 600_000, base: readClocks(), bootId, hasLeaseDoor: true };
}

function firewall(): InstanceType<typeof LeaseFirewall> {
  const record = new FirewallRecord(join(directory, "state"), TABLE);
  return new LeaseFirewall({ table: TABLE, port: 5432 }, readClocks, record);
}

/** How an agent begins that is started now. */
async function found(lease: HeldLease | null = null): Promise<FirewallState> {
  const path = join(directory, "agent.toml");
  writeFileSync(path, CONFIGURATION, { mode: 0o600 });
  const config = readConfig(path);
  if (!config.server) throw new Error("a server was configured");
  return (await findFirewall(config, config.server, { lease, log: pino({ level: "silent" }) })).asFound;
}

// Spec: KERNEL-3
describe("an agent whose nft commands fail", () => {
  test("assumes that no firewall rules exist if none were ever installed, even after a failed attempt", async () => {
    nftWorks(false);
    expect(await found()).toMatchObject({ isEnabled: false, ...NONE });
    expect(await firewall().set({ kind: "lease", lease: leaseOf() })).toMatchObject({ ok: false, code: "nft-refused" });
    expect(await found()).toMatchObject({ isEnabled: false, ...NONE });
  });

  test("assumes that an earlier agent's firewall rules may exist, until they were removed", async () => {
    nftWorks(true);
    const earlier = firewall();
    expect(await earlier.set({ kind: "lease", lease: leaseOf() })).toMatchObject({ ok: true });
    nftWorks(false);
    expect(await found()).toMatchObject({ isEnabled: false, ...UNKNOWN });
    expect(await earlier.set({ kind: "none" })).toMatchObject({ ok: false });
    expect(await found()).toMatchObject(UNKNOWN);
    nftWorks(true);
    expect(await earlier.set({ kind: "none" })).toMatchObject({ ok: true });
    nftWorks(false);
    expect(await found()).toMatchObject(NONE);
  });

  test("assumes, without a record of its firewall rules, that they exist only if a stored lease from this boot used the firewall", async () => {
    nftWorks(false);
    expect(await found(leaseOf())).toMatchObject(UNKNOWN);
    expect(await found({ ...leaseOf(), hasLeaseDoor: false })).toMatchObject(NONE);
    expect(await found(leaseOf("an earlier boot"))).toMatchObject(NONE);
    writeFileSync(join(directory, "state", "firewall"), `${TABLE} an-earlier-boot net:[1]\n`);
    expect(await found()).toMatchObject(NONE);
  });
});
