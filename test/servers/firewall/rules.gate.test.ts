/** The lease firewall in the kernel itself: what passes while a lease runs, and what does not once it is over. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { readdirSync } from "node:fs";
import { connect, createServer, type Server, type Socket } from "node:net";
import { networkInterfaces } from "node:os";
import { setTimeout as pause, setImmediate as turn } from "node:timers/promises";
import { afterEach, beforeEach, describe, expect, test } from "vitest";
import type { HeldLease } from "#shared/core/member/state.ts";
import { readBootId, readClocks } from "../../../agent/os/clocks.ts";
import { readParentPid, readProcessTitle } from "../../../agent/os/processes.ts";
import { LeaseFirewall, listFirewalls, removeFirewall } from "../../../agent/member/firewall/lease-firewall.ts";
import { nft, SpareNft } from "../../../agent/member/firewall/nft.ts";
import { NftSession } from "../../../agent/member/firewall/nft-session.ts";
import { countOrphans } from "../../../agent/member/firewall/listeners.ts";
import { claimScript, firewallTable, installScript, refreshScript } from "../../../agent/member/firewall/ruleset.ts";
import { notYet, until } from "../../support/harness/until.ts";

const DEADLINE_MS = 10_000;
const POLL_LIMITS = { deadlineMs: DEADLINE_MS, everyMs: 5 };
const LEASE_MS = 3_000;
/** The wall clock's bound is a whole second. */
const SECOND_MS = 1_000;
/** A server that says more than its client will read, and tells its port and then that it has said it. */
const TALKATIVE = `
  const server = require("node:net").createServer((socket) => {
    socket.on("error", () => {});
    socket.write(Buffer.alloc(16 << 20));
    setTimeout(() => console.log("said"), 200);
  });
  server.listen(0, "127.0.0.1", () => console.log(server.address().port));
`;

const HAS_IPV6 = networkInterfaces()["lo"]?.some(({ address }) => address === "::1");

const trial = await new LeaseFirewall({ table: "interrex_trial", port: 1 }, readClocks).probe();
const whyNot = trial.ok ? "" : ` (not here: ${trial.detail})`;

function childrenCalled(title: string): number[] {
  return readdirSync("/proc")
    .map(Number)
    .filter((pid) => pid > 0 && readParentPid(pid) === process.pid && readProcessTitle(pid).startsWith(title));
}

function untilGone(pid: number): Promise<boolean> {
  return until("its end", POLL_LIMITS, () => readParentPid(pid) === null);
}

/** The next data that the client gets, or the code of its error. */
function heardBy(client: Socket): Promise<unknown> {
  const heard = once(client, "data", { signal: AbortSignal.timeout(DEADLINE_MS) });
  return heard.then(String, ({ code }: NodeJS.ErrnoException) => code);
}

// Spec: KERNEL-1
describe.skipIf(!trial.ok)(`the lease firewall's nftables rules${whyNot}`, () => {
  let server: Server;
  let port: number;
  let table: string;
  let firewall: LeaseFirewall;
  const sockets: Socket[] = [];

  beforeEach(async () => {
    server = createServer();
    server.listen(0, "127.0.0.1");
    await once(server, "listening");
    ({ port } = server.address() as { port: number });
    table = firewallTable({ dataservice: "test", host: `pid${process.pid}`, port });
    firewall = new LeaseFirewall({ table, port }, readClocks);
  });

  afterEach(async () => {
    for (const socket of sockets.splice(0)) socket.destroy();
    server.close();
    await firewall.set({ kind: "none" });
    const isLeft = (await listFirewalls()).includes(table);
    await removeFirewall(table);
    if (isLeft) throw new Error(`the firewall has not removed nftables table inet ${table}`);
    const left = (await listFirewalls()).filter((name) => name.startsWith(table));
    if (left.length > 0) throw new Error(`left behind: nftables table inet ${left.join(", ")}`);
  });

  /** Both ends of a new connection to the server. */
  async function converse(address = "127.0.0.1"): Promise<{ client: Socket; host: Socket }> {
    const accepted = once(server, "connection") as Promise<[Socket]>;
    const client = connect(port, address);
    const [host] = await accepted;
    for (const socket of [client, host]) socket.on("error", () => {});
    sockets.push(client, host);
    return { client, host };
  }

  /** Whether a word of each side reaches the other. */
  async function isPassing({ client, host }: { client: Socket; host: Socket }): Promise<void> {
    client.write("question");
    expect(String((await once(host, "data"))[0])).toBe("question");
    host.write("answer");
    expect(String((await once(client, "data"))[0])).toBe("answer");
  }

  /** The server's word ends its own connection, and the client has heard nothing. */
  async function isKeptIn({ client, host }: { client: Socket; host: Socket }): Promise<void> {
    const heard: string[] = [];
    const wasHeard = new Promise<void>((resolve) => {
      client.on("data", (data) => resolve(void heard.push(String(data))));
    });
    const ended = new Promise<void>((resolve, reject) => {
      host.once("close", () => resolve());
      setTimeout(() => reject(new Error("the connection was not ended")), DEADLINE_MS).unref();
    });
    host.write("acknowledged");
    await Promise.race([ended, wasHeard]);
    expect(heard).toEqual([]);
  }

  function leaseOf(ttlMs: number): HeldLease {
    return { epoch: 1, ttlMs, base: readClocks(), bootId: readBootId(), hasLeaseDoor: true };
  }

  async function untilOver({ base, ttlMs }: HeldLease): Promise<void> {
    await new Promise((resolve) => setTimeout(resolve, base.monoMs + ttlMs - readClocks().monoMs));
  }

  // Spec: KERNEL-2
  test("pass all packets during the lease, and none from the server after it", async () => {
    const line = await converse();
    const lease = leaseOf(LEASE_MS);
    expect(await firewall.set({ kind: "lease", lease })).toMatchObject({ ok: true });
    await isPassing(line);
    await isPassing(await converse());
    await untilOver(lease);
    const heard = heardBy(line.client);
    await isKeptIn(line);
    expect(await heard).toBe("ECONNRESET");
  });

  /** Rules as a machine finds them that has slept until its lease's last second, or `pastMs` longer. */
  async function wake(pastMs: number, canRewrite = true): Promise<void> {
    const wakesMs = pastMs > 0 ? Date.now() : (Math.ceil(Date.now() / SECOND_MS) + 1) * SECOND_MS;
    const passage = { kind: "timed", forMs: 60_000, untilWallMs: wakesMs - pastMs } as const;
    const script =
      claimScript({ table, port }, "agent_1") + installScript({ table, port, canRewrite }, "agent_1", passage);
    expect(await nft(script, { deadlineMs: DEADLINE_MS })).toMatchObject({ ok: true });
    await pause(Math.max(0, wakesMs + 5 - Date.now()));
  }

  test("hold packets back in the lease's last second, and deliver them if the lease is extended", async () => {
    const { client, host } = await converse();
    const spare = new SpareNft();
    spare.prepare();
    await wake(0);
    const heard = Promise.all([once(host, "data"), once(client, "data")]);
    client.write("question");
    host.write("answer");
    expect(await Promise.race([heard, pause(20)])).toBeUndefined();
    const passage = { kind: "timed", forMs: 60_000, untilWallMs: Date.now() + 60_000 } as const;
    await nft(refreshScript({ table, port }, passage), { deadlineMs: DEADLINE_MS, spare });
    expect((await heard).map(String)).toEqual(["question", "answer"]);
  });

  // Spec: KERNEL-2
  test.each<readonly [string, string, (host: Socket) => unknown]>([
    ["answers", "127.0.0.1", (host: Socket) => host.write("acknowledged")],
    ["answers at length", "127.0.0.1", (host: Socket) => host.write(Buffer.alloc(1 << 20))],
    ["ends", "127.0.0.1", (host: Socket) => host.destroy()],
    ...(HAS_IPV6 ? [["answers", "::1", (host: Socket) => host.write("acknowledged")] as const] : []),
  ])(
    "after the lease expires, reset a waiting client's connection when its server %s (address %s)",
    async (_, address, act) => {
      await once(server.close().listen(port, address), "listening");
      const { client, host } = await converse(address);
      await isPassing({ client, host });
      await wake(SECOND_MS);
      act(host);
      expect(await heardBy(client)).toBe("ECONNRESET");
    },
  );

  // Spec: KERNEL-2
  test("reset a client's connection at its next send after the lease expires, on a kernel that cannot rewrite packets", async () => {
    const line = await converse();
    await wake(SECOND_MS, false);
    await isKeptIn(line);
    line.client.write("anybody there?");
    expect(await heardBy(line.client)).toBe("ECONNRESET");
  });

  // Spec: KERNEL-2
  test("do not deliver an old epoch's held-back packets when a host wakes from suspension and gets a lease for a new epoch", async () => {
    let sleptMs = 0;
    firewall = new LeaseFirewall({ table, port }, () => ({ ...readClocks(), bootMs: readClocks().bootMs + sleptMs }));
    const { client, host } = await converse();
    await firewall.set({ kind: "lease", lease: leaseOf(60_000) });
    // The clock moves first, or the agent would take these rules for an outdated copy, and restore its valid lease.
    sleptMs = 60_000;
    await wake(0);
    host.write("acknowledged");
    host.destroy();
    const heard = heardBy(client);
    await firewall.set({ kind: "lease", lease: { ...leaseOf(120_000), epoch: 2 } });
    expect(await heard).toBe("ECONNRESET");
    await isPassing(await converse());
  });

  test("are applied by a pre-started nft process, or by a new one if that was killed", async () => {
    const waiting = () => childrenCalled("nft -f");
    const spare = new SpareNft();
    const how = { deadlineMs: DEADLINE_MS, spare };
    const prepared = () => {
      spare.prepare();
      return until("a waiting nft", POLL_LIMITS, () => {
        const [found] = waiting();
        return found === undefined ? notYet("there is none") : found;
      });
    };
    const used = await prepared();
    expect(await nft(claimScript({ table, port }, "agent_one"), how)).toMatchObject({ ok: true });
    expect(readParentPid(used)).toBeNull();
    const killed = await prepared();
    process.kill(killed, "SIGKILL");
    await untilGone(killed);
    expect(await nft("list tables inet\n", how)).toMatchObject({ ok: true, value: expect.stringContaining(table) });
  });

  describe("extended through a long-running nft process", () => {
    let session: NftSession;
    const passageOf = (forMs: number) => ({ kind: "timed", forMs, untilWallMs: Date.now() + forMs }) as const;
    const extend = (forMs: number) => session.run(refreshScript({ table, port }, passageOf(forMs)), DEADLINE_MS);
    const listed = async () => {
      const outcome = await nft(`list table inet ${table}\n`, { deadlineMs: DEADLINE_MS });
      return outcome.ok ? (outcome.value ?? "") : outcome.detail;
    };
    /** Only a process that was started for a script has output to return. */
    const untilItStays = () =>
      until("an nft that stays", POLL_LIMITS, async () => {
        const outcome = await extend(60_000);
        if (!outcome.ok) throw new Error(outcome.detail);
        return "value" in outcome ? notYet("one was started") : childrenCalled("nft -i")[0]!;
      });

    beforeEach(async () => {
      // The longest names make the longest line.
      table = firewallTable({ dataservice: "d".repeat(63), host: `pid${process.pid}`.padEnd(63, "h"), port });
      firewall = new LeaseFirewall({ table, port }, readClocks);
      session = new NftSession();
      const made = await firewall.set({ kind: "lease", lease: leaseOf(60_000) });
      if (!made.ok) throw new Error(made.detail);
    });
    afterEach(() => session.end());

    test("get each new expiry time, and do not grow in number", async () => {
      const pid = await untilItStays();
      expect(await extend(30_000)).toEqual({ ok: true });
      const rules = await listed();
      expect(rules).toContain("timeout 30s");
      expect(rules.match(/meta time/g)).toHaveLength(4);
      expect(childrenCalled("nft -i")).toEqual([pid]);
    });

    test("are not reopened after expiry, and stay unchanged when the kernel refuses the extension", async () => {
      await untilItStays();
      expect(await extend(1)).toEqual({ ok: true });
      const closed = await until("the end", POLL_LIMITS, async () => {
        const rules = await listed();
        return rules.includes("elements") ? notYet(rules) : rules;
      });
      expect(await extend(60_000)).toMatchObject({ ok: false, code: "nft-refused" });
      expect(await listed()).toBe(closed);
    });

    test("are extended by another nft process if that one was killed", async () => {
      const pid = await untilItStays();
      process.kill(pid, "SIGKILL");
      await untilGone(pid);
      expect(await extend(30_000)).toMatchObject({ ok: true });
      expect(await listed()).toContain("timeout 30s");
    });

    test("stay unchanged if the nft process hangs during an extension, and that process is killed", async () => {
      const pid = await untilItStays();
      process.kill(pid, "SIGSTOP");
      const script = refreshScript({ table, port }, passageOf(90_000));
      expect(await session.run(script, 50)).toMatchObject({ ok: false, code: "nft-late" });
      await untilGone(pid);
      expect(await listed()).toContain("timeout 1m ");
    });

    test("get a fresh nft process after many extensions, so that no process accumulates a large command history", async () => {
      const pid = await untilItStays();
      for (let count = 0; count < 150; count += 1) expect(await extend(60_000)).toMatchObject({ ok: true });
      await untilItStays();
      expect(readParentPid(pid)).toBeNull();
    });
  });

  test("block data from a client to the server after the lease expires", async () => {
    const { client, host } = await converse();
    const lease = leaseOf(LEASE_MS);
    await firewall.set({ kind: "lease", lease });
    const heard: string[] = [];
    host.on("data", (data) => heard.push(String(data)));
    await untilOver(lease);
    client.write("too late");
    await isKeptIn({ client, host });
    expect(heard).toEqual([]);
  });

  test("stay open while the lease is renewed, and after expiry are reopened only by a new lease", async () => {
    const line = await converse();
    const first = leaseOf(LEASE_MS);
    await firewall.set({ kind: "lease", lease: first });
    const second = leaseOf(LEASE_MS + 4 * SECOND_MS);
    expect(await firewall.set({ kind: "lease", lease: second })).toMatchObject({ ok: true });
    await untilOver(first);
    await isPassing(line);
    await untilOver(second);
    expect(await firewall.set({ kind: "lease", lease: second })).toMatchObject({ ok: false, code: "lease-over" });
    await isKeptIn(line);
    expect(await firewall.set({ kind: "lease", lease: leaseOf(LEASE_MS) })).toMatchObject({ ok: true });
    await isPassing(await converse());
  });

  test("get a kernel timeout for the rest of the lease, so that setting the wall clock back extends nothing", async () => {
    const { monoMs, bootMs, wallMs } = readClocks();
    const [ttlMs, usedMs] = [30_000, 20_000];
    const base = { monoMs: monoMs - usedMs, bootMs: bootMs - usedMs, wallMs: wallMs - usedMs };
    await firewall.set({ kind: "lease", lease: { ...leaseOf(ttlMs), base } });
    const listed = await nft(`list set inet ${table} lease\n`, { deadlineMs: DEADLINE_MS });
    if (!listed.ok) throw new Error(listed.detail);
    const [, seconds] = /expires (\d+)s/.exec(listed.value ?? "") ?? [];
    expect(Number(seconds)).toBeGreaterThan(0);
    expect(Number(seconds)).toBeLessThanOrEqual((ttlMs - usedMs) / SECOND_MS);
  });

  // Spec: KERNEL-2
  test("close when the lease expires, even if the wall clock was set back", async () => {
    const readAhead = () => ({ ...readClocks(), wallMs: readClocks().wallMs + 60 * SECOND_MS });
    firewall = new LeaseFirewall({ table, port }, readAhead);
    const line = await converse();
    const lease = { ...leaseOf(LEASE_MS), base: readAhead() };
    expect(await firewall.set({ kind: "lease", lease })).toMatchObject({ ok: true });
    await isPassing(line);
    // The kernel begins to count a moment after the agent.
    await untilOver({ ...lease, ttlMs: LEASE_MS + SECOND_MS });
    await isKeptIn(line);
  });

  test("stay in place if a new lease arrives while they are being removed", async () => {
    await firewall.set({ kind: "lease", lease: leaseOf(LEASE_MS) });
    const removal = firewall.set({ kind: "none" });
    // It has begun, and waits a moment before it does it.
    await turn();
    const renewal = firewall.set({ kind: "lease", lease: leaseOf(LEASE_MS) });
    expect(await removal).toMatchObject({ ok: false, code: "overtaken" });
    expect(await listFirewalls()).toContain(table);
    expect(await renewal).toMatchObject({ ok: true });
  });

  // Spec: KERNEL-2
  test("are removed only when a dead server's sockets have no unsent data left", async () => {
    const child = spawn(process.execPath, ["-e", TALKATIVE], { stdio: ["ignore", "pipe", "inherit"] });
    let itsTable: string | null = null;
    try {
      const [told] = (await once(child.stdout, "data")) as [Buffer];
      const its = Number(String(told));
      const place = { table: firewallTable({ dataservice: "test", host: `pid${process.pid}`, port: its }), port: its };
      itsTable = place.table;
      const itsFirewall = new LeaseFirewall(place, readClocks);
      const lease = leaseOf(LEASE_MS);
      await itsFirewall.set({ kind: "lease", lease });
      const client = connect(its, "127.0.0.1").pause();
      sockets.push(client);
      client.on("error", () => {});
      await once(child.stdout, "data");
      const ended = once(child, "exit");
      child.kill("SIGKILL");
      await ended;
      // The client has not read it: the kernel holds it for nobody.
      expect(countOrphans(its)).toBe(1);
      await untilOver(lease);
      expect(countOrphans(its)).toBe(1);
      expect(await itsFirewall.set({ kind: "none" })).toMatchObject({ ok: true });
      expect(countOrphans(its)).toBe(0);
      expect(await listFirewalls()).not.toContain(place.table);
    } finally {
      child.kill("SIGKILL");
      if (itsTable !== null) await removeFirewall(itsTable);
    }
  });

  test("stay closed if a command to open them is delayed until after its lease has expired", async () => {
    const line = await converse();
    const late = { kind: "timed", forMs: 60_000, untilWallMs: Date.now() - 1 } as const;
    await nft(claimScript({ table, port }, "agent_1"), { deadlineMs: DEADLINE_MS });
    expect(await nft(installScript({ table, port }, "agent_1", late), { deadlineMs: DEADLINE_MS })).toMatchObject({
      ok: true,
    });
    await isKeptIn(line);
  });

  test("refuse a lease extension that arrives after they have expired", async () => {
    const passage = { kind: "timed", forMs: 1, untilWallMs: Date.now() + 60_000 } as const;
    await nft(claimScript({ table, port }, "agent_1"), { deadlineMs: DEADLINE_MS });
    expect(await nft(installScript({ table, port }, "agent_1", passage), { deadlineMs: DEADLINE_MS })).toMatchObject({
      ok: true,
    });
    const renewed = refreshScript({ table, port }, { ...passage, forMs: 60_000 });
    expect(await nft(renewed, { deadlineMs: DEADLINE_MS })).toMatchObject({ ok: false, code: "nft-refused" });
  });

  test("are not created by a former agent's delayed nft command once a new agent has started", async () => {
    await nft(claimScript({ table, port }, "agent_1"), { deadlineMs: DEADLINE_MS });
    // The later agent wants none.
    expect(await firewall.set({ kind: "none" })).toMatchObject({ ok: true });
    const late = { kind: "timed", forMs: 60_000, untilWallMs: Date.now() - 1 } as const;
    const script = installScript({ table, port }, "agent_1", late);
    expect(await nft(script, { deadlineMs: DEADLINE_MS })).toMatchObject({ ok: false, code: "nft-refused" });
    await isPassing(await converse());
  });

  test("are created even after somebody has flushed their table", async () => {
    await firewall.set({ kind: "none" });
    await removeFirewall(table);
    const lease = leaseOf(LEASE_MS);
    expect(await firewall.set({ kind: "lease", lease })).toMatchObject({ ok: true });
    expect(await listFirewalls()).toContain(table);
  });

  test("open for a new lease even if somebody has restored an old, expired copy of their nftables table", async () => {
    await firewall.set({ kind: "none" });
    const over = { kind: "timed", forMs: 1, untilWallMs: Date.now() - 1 } as const;
    const script = claimScript({ table, port }, "agent_1") + installScript({ table, port }, "agent_1", over);
    expect(await nft(script, { deadlineMs: DEADLINE_MS })).toMatchObject({ ok: true });
    expect(await firewall.set({ kind: "lease", lease: leaseOf(20 * LEASE_MS) })).toMatchObject({ ok: true });
    await isPassing(await converse());
  });

  test("are recreated at the next renewal if somebody has removed them", async () => {
    await firewall.set({ kind: "lease", lease: leaseOf(LEASE_MS) });
    await nft(`delete table inet ${table}\n`, { deadlineMs: DEADLINE_MS });
    const lease = leaseOf(LEASE_MS);
    expect(await firewall.set({ kind: "lease", lease })).toMatchObject({ ok: true });
    expect(await listFirewalls()).toContain(table);
    const line = await converse();
    await untilOver(lease);
    await isKeptIn(line);
  });

  test.for([
    ["during the lease", false],
    ["after the lease", true],
  ] as const)("are restored without a renewal if somebody flushes them %s", async ([, isOver]) => {
    const line = await converse();
    const lease = leaseOf(2 * LEASE_MS);
    await firewall.set({ kind: "lease", lease });
    await until("the watch", POLL_LIMITS, () => childrenCalled("nft monitor").length > 0);
    await untilOver(isOver ? lease : { ...lease, ttlMs: LEASE_MS / 3 });
    // Like `nft flush ruleset`, this also deletes the table that names the owner.
    await removeFirewall(table);
    // The kernel lists a table that a script adds and deletes before that script is applied or refused.
    await until("the rules", POLL_LIMITS, async () => {
      const listed = await nft(`list chain inet ${table} closed_out\n`, { deadlineMs: DEADLINE_MS });
      return listed.ok;
    });
    if (!isOver) await isPassing(line).then(() => untilOver(lease));
    await isKeptIn(line);
    expect(await firewall.set({ kind: "none" })).toMatchObject({ ok: true });
    await until("the end of the watch", POLL_LIMITS, () => childrenCalled("nft monitor").length === 0);
  });

  test("do not expire in MAINTENANCE, and expire again after it", async () => {
    const line = await converse();
    await firewall.set({ kind: "lease", lease: leaseOf(LEASE_MS) });
    expect(await firewall.set({ kind: "endless" })).toMatchObject({ ok: true });
    await isPassing(line);
    const lease = leaseOf(LEASE_MS);
    expect(await firewall.set({ kind: "lease", lease })).toMatchObject({ ok: true });
    await untilOver(lease);
    await isKeptIn(line);
  });
});
