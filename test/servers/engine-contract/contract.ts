/**
 * What every engine owes its agent, on real servers. Each test begins where the one before has left them: db1 is the
 * primary, db2 and db3 follow it.
 */
import { readdirSync } from "node:fs";
import { dirname } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { afterAll, beforeAll, describe, expect, onTestFinished, test } from "vitest";
import { comparePositions, coversPosition, type Position } from "#shared/domain/position.ts";
import { parseBlockResult } from "#shared/domain/session-block.ts";
import type { Observation, TailRange } from "../../../agent/engine/engine.ts";
import { serverProcesses, signal } from "../../../agent/os/processes.ts";
import { removeDirectory } from "../../support/harness/postgres.ts";
import type { ServerSoftware } from "../../support/harness/server.ts";
import { createServers } from "../../support/harness/test-servers.ts";
import type { Lab, LabSession, Node } from "./lab.ts";
import { stallingLinkTo } from "./stalling-link.ts";
import { until } from "../../support/harness/until.ts";

const STEP_MS = 30_000;
const DELAY_S = 3_600;
const FENCE = { fastMs: 500, killMs: 1_000, deadlineMs: 20_000 };
const PATIENT_FENCE = { fastMs: 30_000, killMs: 30_000, deadlineMs: 45_000 };
const READ_ONLY = { state: "running", inRecovery: true, writable: false };
const WRITABLE = { state: "running", inRecovery: false, writable: true };

export function describeContract(name: string, lab: Lab): void {
  describe(`an engine for ${name}`, () => {
    let software: ServerSoftware;
    let directory = "";
    let nodes: Node[] = [];
    let timeline = 1;
    let lastId = 0;
    const acknowledged = new Set<number>();

    beforeAll(async () => {
      const servers = await createServers(lab.database, { count: 3 });
      [software, directory] = [servers, servers.directory];
      nodes = servers.members.map((member) => {
        const made: Node = { member, engine: lab.database.engineOf(member, software), hints: [] };
        made.engine.onHint((hint) => made.hints.push({ hint, atMs: performance.now() }));
        return made;
      });
    });

    afterAll(async () => {
      for (const { engine } of nodes) {
        await engine.fence(FENCE);
        await engine.close();
      }
      await lab.cleanUp(nodes.map(({ member }) => member));
      if (directory) await removeDirectory(directory);
    });

    function node(index: number): Node {
      const found = nodes[index];
      if (!found) throw new Error(`no member ${index}`);
      return found;
    }

    async function withSession<T>({ member }: Node, use: (session: LabSession) => Promise<T>): Promise<T> {
      const session = await lab.connect(member);
      try {
        return await use(session);
      } finally {
        session.close();
      }
    }

    async function write(on: Node, count = 1): Promise<void> {
      await withSession(on, async (session) => {
        for (let each = 0; each < count; each += 1) {
          lastId += 1;
          await session.write(lastId);
          acknowledged.add(lastId);
        }
      });
    }

    /** The replica applies nothing more until the session of its reader is ended. */
    async function holdUpByReader(replica: Node, primary: Node): Promise<void> {
      const reader = await lab.connect(replica.member);
      onTestFinished(() => reader.close());
      await reader.begin();
      await reader.rows();
      await withSession(primary, (session) => session.alter());
    }

    /** What was acknowledged and is not there. A replica may still be applying what it has received. */
    async function missingOn(on: Node): Promise<number[]> {
      const endMs = performance.now() + STEP_MS;
      for (;;) {
        const there = new Set(await withSession(on, (session) => session.rows()));
        const missing = [...acknowledged].filter((id) => !there.has(id));
        if (missing.length === 0 || performance.now() > endMs) return missing;
        await pause(5);
      }
    }

    async function positionOf({ engine }: Node): Promise<Position> {
      return until("its position", async () => (await engine.observe()).position);
    }

    async function untilCaughtUp(replica: Node, primary: Node): Promise<Observation> {
      return until(`${replica.member.name} has all of ${primary.member.name}`, async () => {
        const goal = await positionOf(primary);
        const seen = await replica.engine.observe();
        const isLevel = seen.position !== null && comparePositions(seen.position, goal) === "equal";
        return seen.receiver.streaming && isLevel && seen.latencyMs === 0 ? seen : null;
      });
    }

    async function promote({ engine }: Node): Promise<void> {
      timeline += 1;
      expect(await engine.promote(timeline, STEP_MS)).toEqual({ ok: true });
    }

    async function follow(replica: Node, primary: Node): Promise<void> {
      expect(await replica.engine.follow(primary.engine.endpoint, STEP_MS)).toEqual({ ok: true });
      await untilCaughtUp(replica, primary);
    }

    async function freeze({ engine }: Node): Promise<void> {
      expect(await engine.freeze(STEP_MS)).toEqual({ ok: true });
    }

    /** In good order, so that replicas that stream get all of its log. */
    async function stop({ engine }: Node): Promise<void> {
      expect(await engine.fence(PATIENT_FENCE)).toEqual({ ok: true });
    }

    function kill({ member }: Node): void {
      for (const pid of serverProcesses(member.dataDirectory)) signal(pid, "SIGKILL");
    }

    // Spec: OPEN-4
    test("starts all servers read-only, at the same position", async () => {
      for (const { engine } of nodes) expect(await engine.start(STEP_MS)).toEqual({ ok: true });
      for (const { engine } of nodes) expect((await engine.observe()).report).toEqual(READ_ONLY);
      const [first, ...others] = await Promise.all(nodes.map(positionOf));
      for (const other of others) expect(comparePositions(first as Position, other)).toBe("equal");
      expect(await node(0).engine.start(STEP_MS)).toEqual({ ok: true });
    });

    // Spec: OPEN-9
    test("promotes a server on the given timeline, and the others follow it", async () => {
      const before = await positionOf(node(0));
      timeline = 4;
      await promote(node(0));
      await lab.createTable(node(0).member);
      await write(node(0), 10);
      const { report, position, receiver } = await node(0).engine.observe();
      expect(report).toEqual(WRITABLE);
      expect(receiver).toEqual({ streaming: false, configured: null });
      expect(position).toMatchObject({ timeline: 5 });
      expect(coversPosition(position as Position, before)).toBe(true);
      for (const replica of [node(1), node(2)]) {
        await follow(replica, node(0));
        expect((await replica.engine.observe()).receiver).toEqual({
          streaming: true,
          configured: node(0).engine.endpoint,
        });
        expect(await missingOn(replica)).toEqual([]);
      }
    });

    test("refuses to promote or repoint a primary", async () => {
      const { engine } = node(0);
      expect(await engine.promote(9, STEP_MS)).toMatchObject({ ok: false, code: "not-in-recovery" });
      expect(await engine.follow(node(1).engine.endpoint, STEP_MS)).toMatchObject({ code: "not-in-recovery" });
      expect((await engine.observe()).report).toEqual(WRITABLE);
    });

    // Spec: UPSTREAM-1
    test("finds out whether another server is writable, read-only or not answering", async () => {
      const { engine } = node(1);
      expect(await engine.probeUpstream(node(0).engine.endpoint, STEP_MS)).toMatchObject({
        ok: true,
        value: "writable",
      });
      expect(await engine.probeUpstream(node(2).engine.endpoint, STEP_MS)).toMatchObject({ value: "read-only" });
      const nobody = { host: "127.0.0.1", port: 1 };
      expect(await engine.probeUpstream(nobody, STEP_MS)).toMatchObject({ ok: true, value: "no-answer" });
    });

    // Spec: FREEZE-2
    test("freezes a replica so that it receives no more log, also after a restart", async () => {
      const frozen = node(2);
      await freeze(frozen);
      const before = await positionOf(frozen);
      await write(node(0));
      await untilCaughtUp(node(1), node(0));
      expect(await positionOf(frozen)).toEqual(before);
      expect(await frozen.engine.fence(FENCE)).toEqual({ ok: true });
      expect((await frozen.engine.observe()).report).toEqual({ state: "stopped" });
      expect(await frozen.engine.start(STEP_MS)).toEqual({ ok: true });
      // Longer than a server's own retry, after which an unfrozen one would be streaming again.
      await pause(1_200);
      const after = await frozen.engine.observe();
      expect(after.receiver).toEqual({ streaming: false, configured: null });
      expect(await positionOf(frozen)).toEqual(before);
      await follow(frozen, node(0));
    });

    test("lets a replica resume replication by itself after a restart", async () => {
      expect(await node(2).engine.fence(FENCE)).toEqual({ ok: true });
      await write(node(0), 5);
      expect(await node(2).engine.start(STEP_MS)).toEqual({ ok: true });
      await untilCaughtUp(node(2), node(0));
      expect(await missingOn(node(2))).toEqual([]);
    });

    // Spec: OPEN-7
    test("aborts a running clone when the server is fenced, and keeps the old data", async () => {
      const { engine, member } = node(2);
      const link = await stallingLinkTo(node(0).engine.endpoint);
      onTestFinished(link.close);
      const copying = engine.provision(link.endpoint, 20 * STEP_MS);
      await until("the copy is under way", () => link.stalled() > 0);
      expect(await engine.fence(FENCE)).toEqual({ ok: true });
      await until("the copy has ended", () => link.stalled() === 0);
      expect(await copying).toMatchObject({ ok: false, code: "called-off" });
      expect(readdirSync(dirname(member.dataDirectory)).filter((each) => each.startsWith("data."))).toEqual([]);
      expect(await engine.start(STEP_MS)).toEqual({ ok: true });
      await follow(node(2), node(0));
      expect(await missingOn(node(2))).toEqual([]);
    });

    test("keeps what a replica has received and not applied when its server is killed", async () => {
      const replica = node(2);
      await lab.holdReplay(replica.member);
      await write(node(0), 20);
      await untilReceived(replica, node(0));
      await freeze(replica);
      // An idle PostgreSQL primary continues writing WAL now and then.
      const received = await positionOf(replica);
      kill(replica);
      await untilGone(replica);
      expect(await replica.engine.start(STEP_MS)).toEqual({ ok: true });
      expect(comparePositions(await positionOf(replica), received)).toBe("equal");
      await follow(replica, node(0));
      expect(await missingOn(replica)).toEqual([]);
    });

    async function takeTail(replica: Node, primary: Node): Promise<void> {
      await untilGone(primary);
      const tail = await until("its log is read", async () => (await primary.engine.observe()).tail);
      const fetch = (range: TailRange) => primary.engine.readTail(range);
      const outcome = await replica.engine.takeTail(tail, fetch, STEP_MS);
      expect(outcome).toMatchObject({ ok: true });
      expect(Number(outcome.ok && outcome.value)).toBeGreaterThan(100);
      expect((await positionOf(replica)).lsn).toBe(tail.lsn);
    }

    /** The replica is promoted with all writes, and the primary follows it. Then each gets its former role back. */
    async function succeedAndReturn(replica: Node, primary: Node): Promise<void> {
      await promote(replica);
      expect(await missingOn(replica)).toEqual([]);
      expect(await primary.engine.start(STEP_MS)).toEqual({ ok: true });
      await follow(primary, replica);
      await stop(replica);
      await promote(primary);
      expect(await replica.engine.start(STEP_MS)).toEqual({ ok: true });
      expect(await replica.engine.follow(primary.engine.endpoint, STEP_MS)).toEqual({ ok: true });
      await follow(node(1), primary);
    }

    // Spec: CHOOSE-10
    test.each([
      { how: "was killed", isKilled: true, isHeldUp: false, delayS: 0 },
      { how: "was stopped in good order", isKilled: false, isHeldUp: false, delayS: 0 },
      { how: "was killed while a reader held the replica up", isKilled: true, isHeldUp: true, delayS: 0 },
      { how: "was killed while a reader held a delayed replica up", isKilled: true, isHeldUp: true, delayS: 1 },
    ])(
      "gives a replica the rest of the log of a primary that $how, and the old primary can then follow that replica",
      async (ending) => {
        const [primary, replica] = [node(0), node(2)];
        if (ending.delayS > 0) await lab.setDelay(replica.member, ending.delayS);
        if (ending.isHeldUp) await holdUpByReader(replica, primary);
        // Until the statement is due. The servers count in whole seconds.
        await pause(2_000 * ending.delayS);
        await write(primary, 3);
        await untilReceived(replica, primary);
        await freeze(replica);
        await write(primary, 20);
        if (ending.isKilled) kill(primary);
        else await stop(primary);
        await takeTail(replica, primary);
        await succeedAndReturn(replica, primary);
        expect(await lab.delayOf(replica.member)).toBe(ending.delayS);
        if (ending.delayS > 0) await lab.setDelay(replica.member, 0);
        await untilCaughtUp(replica, primary);
      },
    );

    // Spec: CHOOSE-8, CHOOSE-10
    test.each([
      { what: "what it has received", hasTail: false },
      { what: "the end of its primary's log", hasTail: true },
    ])(
      "promotes a delayed replica at once, applying $what, and restores the delay when that member is a replica again",
      async ({ hasTail }) => {
        const [primary, replica] = [node(0), node(2)];
        await lab.setDelay(replica.member, DELAY_S);
        await write(primary, 3);
        await untilReceived(replica, primary);
        if (hasTail) {
          await freeze(replica);
          await write(primary, 20);
        }
        await stop(primary);
        if (hasTail) await takeTail(replica, primary);
        await succeedAndReturn(replica, primary);
        expect(await lab.delayOf(replica.member)).toBe(DELAY_S);
        await lab.setDelay(replica.member, 0);
        await untilCaughtUp(replica, primary);
      },
    );

    test("reports the delay as the reason why a delayed replica does not follow at once, and does not apply its log early", async () => {
      const [primary, replica] = [node(0), node(2)];
      await lab.setDelay(replica.member, DELAY_S);
      await write(primary);
      await untilReceived(replica, primary);
      await freeze(replica);
      await replica.engine.follow(primary.engine.endpoint, 2_000);
      await until("the reason", async () => {
        const { health } = await replica.engine.observe();
        return health.troubles.some(({ detail }) => detail.includes("delayed replica"));
      });
      expect(await withSession(replica, (session) => session.rows())).not.toContain(lastId);
      await lab.setDelay(replica.member, 0);
      await follow(replica, primary);
    });

    // Spec: FREEZE-1
    test("detects a killed server at once, and promotes a replica with all that it has received", async () => {
      await lab.holdReplay(node(1).member);
      await write(node(0), 20);
      await untilReceived(node(1), node(0));
      await untilReceived(node(2), node(0));
      await pause(300);
      const killedMs = performance.now();
      kill(node(0));
      await until("its agent knows", () => hintAfter(node(0), "server-lost", killedMs));
      await until("its replica's agent knows", () => hintAfter(node(2), "upstream-lost", killedMs));
      await untilGone(node(0));
      expect((await node(0).engine.observe()).report).toEqual({ state: "stopped" });
      await freeze(node(1));
      expect(await node(1).engine.fence(FENCE)).toEqual({ ok: true });
      expect(await node(1).engine.start(STEP_MS)).toEqual({ ok: true });
      await promote(node(1));
      expect(await missingOn(node(1))).toEqual([]);
      await write(node(1), 3);
    });

    // Spec: CHOOSE-4
    test("reports two servers promoted from the same position as diverged", async () => {
      await freeze(node(2));
      const fork = await positionOf(node(2));
      const reigning = await positionOf(node(1));
      expect(comparePositions(reigning, fork)).toBe("covers");
      await promote(node(2));
      await withSession(node(2), (session) => session.write(1_000_000));
      const other = await positionOf(node(2));
      expect(comparePositions(reigning, other)).toBe("diverged");
      expect(coversPosition(other, fork)).toBe(true);
    });

    test("lets the former primary follow if it has not diverged", async () => {
      expect(await node(0).engine.start(STEP_MS)).toEqual({ ok: true });
      expect((await node(0).engine.observe()).report).toEqual(READ_ONLY);
      await follow(node(0), node(1));
      expect(await missingOn(node(0))).toEqual([]);
    });

    // Spec: SWITCH-1
    test("blocks sessions: an idle one ends at once, a transaction may finish, and replication continues", async () => {
      const primary = node(1);
      const [idle, busy] = [await lab.connect(primary.member), await lab.connect(primary.member)];
      await busy.begin();
      lastId += 1;
      await busy.write(lastId);
      await pause(1_200);
      const task = { drainMs: 20_000, successor: "db1", deadlineMs: 25_000 };
      const block = primary.engine.blockSessions(task);
      await until("the idle session has ended", () =>
        idle.rows().then(
          () => null,
          () => true,
        ),
      );
      await busy.commit();
      acknowledged.add(lastId);
      const outcome = await block;
      expect(outcome).toMatchObject({ ok: true });
      expect(parseBlockResult(outcome.ok ? (outcome.value ?? "") : "").ended).toBeGreaterThanOrEqual(2);
      await expect(withSession(primary, keepWriting)).rejects.toThrow(/terminat|closed|lost|reset|connection error/i);
      await untilCaughtUp(node(0), primary);
      expect(await primary.engine.unblockSessions(STEP_MS)).toEqual({ ok: true });
      await write(primary);
      for (const session of [idle, busy]) session.close();
    });

    // Spec: SWITCH-4
    test("reports where a cleanly stopped primary's log ends, and promotes a replica that has all of that log", async () => {
      await untilCaughtUp(node(0), node(1));
      expect(await node(1).engine.prepareStop(STEP_MS)).toEqual({ ok: true });
      expect(await node(1).engine.fence({ fastMs: 15_000, killMs: 18_000, deadlineMs: 20_000 })).toEqual({ ok: true });
      const stopped = await until("its files are read", async () => {
        const seen = await node(1).engine.observe();
        return seen.shutdownLsn === null ? null : seen;
      });
      const end = { ...(stopped.position as Position), lsn: stopped.shutdownLsn ?? "" };
      await until("the successor has it", async () =>
        comparePositions(await positionOf(node(0)), end) === "covers" ? true : null,
      );
      await promote(node(0));
      expect(await missingOn(node(0))).toEqual([]);
      expect(await node(1).engine.start(STEP_MS)).toEqual({ ok: true });
      await follow(node(1), node(0));
    });

    // Spec: PROOF-2, FENCE-1
    test("fences a loaded primary: no process is left, and nothing is acknowledged after that", async () => {
      const primary = node(0);
      const writers = Array.from({ length: 4 }, async () => {
        const session = await lab.connect(primary.member);
        await keepWriting(session).catch(() => session.close());
      });
      await pause(300);
      const seen = acknowledged.size;
      expect(await primary.engine.fence(FENCE)).toEqual({ ok: true });
      const atTheEnd = acknowledged.size;
      expect(serverProcesses(primary.member.dataDirectory)).toEqual([]);
      await Promise.all(writers);
      expect(atTheEnd).toBeGreaterThan(seen / 2);
      expect(await primary.engine.awaitOldProcesses(STEP_MS)).toEqual({ ok: true });
      expect(await primary.engine.start(STEP_MS)).toEqual({ ok: true });
      expect(await missingOn(primary)).toEqual([]);
    });

    // Spec: POLICY-5
    test("confirms that a server started read-only cannot write, and refuses to confirm that of a writable one", async () => {
      expect(await node(0).engine.awaitOldProcesses(STEP_MS)).toEqual({ ok: true });
      await promote(node(0));
      expect(await node(0).engine.awaitOldProcesses(STEP_MS)).toMatchObject({ ok: false, code: "writable" });
      expect((await node(0).engine.observe()).report).toEqual(WRITABLE);
    });

    // Spec: OPEN-4, OPEN-6
    test("adopts a primary without interrupting its sessions, and a later start by hand is read-only", async () => {
      const { engine, member } = node(0);
      const session = await lab.connect(member);
      expect(await engine.adopt(STEP_MS)).toEqual({ ok: true });
      lastId += 1;
      await session.write(lastId);
      acknowledged.add(lastId);
      session.close();
      expect(await engine.fence(FENCE)).toEqual({ ok: true });
      await lab.database.launch(member, software);
      await until("it answers", async () => ((await engine.observe()).report.state === "running" ? true : null));
      expect((await engine.observe()).report).toEqual(READ_ONLY);
      expect(await engine.adopt(STEP_MS)).toMatchObject({ ok: false, code: "in-recovery" });
      expect(await missingOn(node(0))).toEqual([]);
    });

    const administrators = [lab.writeAsAdministrator].filter((one) => one !== null);
    test.each(administrators)("treats a write on a replica as a divergence", async (writeAsAdministrator) => {
      await promote(node(0));
      await follow(node(1), node(0));
      await writeAsAdministrator(node(1).member, 2_000_000);
      const written = await positionOf(node(1));
      expect(written.own).toBeDefined();
      expect(comparePositions(written, await positionOf(node(0)))).toBe("diverged");
    });

    const copying = [lab.copiesByItself].filter(Boolean);
    // Spec: RECOVER-1
    test.each(copying)("rebuilds a diverged member from the primary, which keeps serving", async () => {
      const writing = write(node(0), 50);
      const fork = await positionOf(node(0));
      const outcome = await node(1).engine.rebuild(node(0).engine.endpoint, fork, STEP_MS);
      expect(outcome).toMatchObject({ ok: true, detail: expect.stringContaining(".diverged-") as string });
      await writing;
      expect(await node(1).engine.start(STEP_MS)).toEqual({ ok: true });
      expect((await node(1).engine.observe()).report).toEqual(READ_ONLY);
      await follow(node(1), node(0));
      expect((await positionOf(node(1))).own).toBeUndefined();
      expect(await missingOn(node(1))).toEqual([]);
    });

    // Spec: CHOOSE-10
    test.each(copying)("reads the log position of a rebuilt member after its server was killed", async () => {
      const rebuilt = node(1);
      const alive = await positionOf(rebuilt);
      kill(rebuilt);
      const dead = await until("its files are read", async () => {
        const seen = await rebuilt.engine.observe();
        return seen.isWhole && seen.report.state === "stopped" ? seen.position : null;
      });
      expect(dead).toEqual(alive);
    });

    async function keepWriting(session: LabSession): Promise<never> {
      for (;;) {
        lastId += 1;
        const id = lastId;
        await session.write(id);
        acknowledged.add(id);
      }
    }

    function untilReceived(replica: Node, primary: Node): Promise<true> {
      return until(`${replica.member.name} has received all`, async () =>
        comparePositions(await positionOf(replica), await positionOf(primary)) === "equal" ? true : null,
      );
    }

    function untilGone({ member }: Node): Promise<true> {
      return until("it is dead", () => (serverProcesses(member.dataDirectory).length === 0 ? true : null));
    }
  });
}

function hintAfter({ hints }: Node, hint: string, sinceMs: number): true | null {
  return hints.some((entry) => entry.hint === hint && entry.atMs >= sinceMs) || null;
}
