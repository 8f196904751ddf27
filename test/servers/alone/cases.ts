/** The database without its coordinator, on real servers. Spec: ALONE-10, ALONE-11, ALONE-12, ALONE-13, ALONE-14, ALONE-15 */
import { execFileSync } from "node:child_process";
import { expect, onTestFinished, test } from "vitest";
import type { AgentStatus } from "#shared/domain/agent-status.ts";
import { TIMINGS } from "#shared/domain/timing.ts";
import type { Incidents } from "#shared/protocol/incidents.ts";
import type { RealCluster } from "../../support/harness/cluster.ts";
import { type Database, withClient } from "../../support/harness/database.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { Writer } from "../../support/harness/writer.ts";
import { stageForTest } from "../../support/servers/fixtures.ts";

const LIMITS = { deadlineMs: 240_000, everyMs: 200 };
export const TIMEOUT = { timeout: 600_000 };

/** A dataservice under writes, whose coordinator has just been killed. With two members it is the recommended pair. */
export class Alone {
  readonly cluster: RealCluster;
  readonly writer: Writer;

  private constructor(cluster: RealCluster, writer: Writer) {
    this.cluster = cluster;
    this.writer = writer;
  }

  static async start(database: Database, count: number, onLoss: "block" | "degrade" = "degrade"): Promise<Alone> {
    const settings = count === 2 ? TIMINGS.economy : TIMINGS.default;
    const create = { durability: "sync", sync: { k: 1, onLoss }, settings } as const;
    const cluster = await (await stageForTest(database)).cluster({ count, create });
    await cluster.untilOnline();
    const writer = new Writer({ open: () => database.open(cluster.connectorPort), pauseMs: 100, retryPauseMs: 100 });
    onTestFinished(() => writer.abandon());
    await writer.createTable();
    writer.start();
    await until("commits to be protected", async () => (await cluster.status()).durability.settled);
    await cluster.untilSettled();
    await writer.more(10);
    await cluster.coordinator.kill();
    return new Alone(cluster, writer);
  }

  get members() {
    return this.cluster.servers.map(({ member }) => this.cluster.host(member));
  }

  agent(host: string, ...words: string[]) {
    return this.cluster.rex(["agent", ...words, "--config", this.cluster.host(host).configPath]);
  }

  async status(host: string): Promise<AgentStatus> {
    return JSON.parse((await this.agent(host, "status", "--json")).stdout) as AgentStatus;
  }

  /** Waits until `rex agent status` prints this, and returns its screen. */
  untilStatus(host: string, pattern: RegExp): Promise<string> {
    return until(`${pattern} on ${host}`, { ...LIMITS, everyMs: 1_000 }, async () => {
      const { stdout, stderr } = await this.agent(host, "status");
      return pattern.test(stdout) ? stdout : notYet(stdout + stderr);
    });
  }

  /** Applies a fault, and returns for how long no write was acknowledged from then on. */
  async survive(fault: () => Promise<unknown>): Promise<number> {
    const beganMs = performance.now();
    await fault();
    await this.untilWrite();
    return performance.now() - beganMs;
  }

  async untilWrite(): Promise<void> {
    // An acknowledgement may have been on its way.
    const sinceMs = performance.now() + 500;
    await until("a write is acknowledged", LIMITS, () => this.writer.lastWriteMs > sinceMs);
  }

  async cutPower(): Promise<void> {
    await Promise.all([...this.cluster.hosts.values()].map((host) => host.crash()));
    await Promise.all([...this.cluster.hosts.values()].map((host) => host.start()));
  }

  async listIncidents(): Promise<Incidents["incidents"]> {
    return (JSON.parse((await this.cluster.rex(["incidents", "--json"])).stdout) as Incidents).incidents.toReversed();
  }

  /** Waits for one more write, and then lists the acknowledged rows that are missing. */
  async listLost(): Promise<unknown[]> {
    await this.untilWrite();
    await this.writer.stop();
    return this.writer.lost();
  }

  /** Copies the data and the agent's state of a host that is down. Returns a function that puts both back. */
  takeImage(name: string): () => void {
    const { plan, stateDirectory } = this.cluster.host(name);
    const paths = [plan.server?.member.dataDirectory ?? "", stateDirectory];
    for (const path of paths) execFileSync("cp", ["-a", path, `${path}.image`]);
    // The directories themselves stay, as they do when a disk is put back.
    return () =>
      paths.forEach((path) =>
        execFileSync("sh", ["-c", 'find "$0" -mindepth 1 -delete; cp -a "$0.image/." "$0"', path]),
      );
  }
}

export function testAlone(database: Database): void {
  test(
    "without a coordinator, a pair survives crashes and a power cut, and reports them when the coordinator returns",
    TIMEOUT,
    async () => {
      const alone = await Alone.start(database, 2);
      const { cluster, members } = alone;
      expect(await alone.untilStatus("db1", /from the members' promises/)).toContain("Nothing needs to be done");
      await alone.untilStatus("db1", /NO ANSWER for (1[6-9]|[2-9]\d) s/);
      const pausesMs = [await alone.survive(() => members[0]!.kill())];
      await alone.writer.more(50);
      pausesMs.push(await alone.survive(() => members[1]!.kill()));
      await alone.writer.more(50);
      pausesMs.push(await alone.survive(() => alone.cutPower()));
      process.stdout.write(`${database.title}: without writes for ${pausesMs.map(Math.round).join(", ")} ms\n`);
      expect(await alone.status("db2")).toMatchObject({ role: "replica", primary: "db1", epoch: 3 });
      expect(await alone.status("app1")).toMatchObject({ role: "router", primary: "db1" });
      const reader = { port: cluster.readOnlyPort, deadlineMs: 5_000 };
      await until("the restarted router to serve a reader", LIMITS, () =>
        withClient(database, reader, (client) => client.query("select 1")).catch((error) => notYet(String(error))),
      );

      await alone.writer.more(30);
      await cluster.coordinator.start();
      await until("the coordinator to know epoch 3", async () => (await cluster.status()).epoch === 3);
      expect(await cluster.untilOnline()).toMatchObject({ primary: "db1", epoch: 3 });
      const { stdout: events } = await cluster.rex(["events", "--json"]);
      expect(events).toMatch(/resumed as the primary in epoch 2[^]*resumed as the primary in epoch 3/);
      const crashes = (await alone.listIncidents()).filter(({ cause }) => cause.code !== "commits-wait");
      expect(crashes.map(({ loss }) => loss.verdict)).toEqual(["none", "none"]);
      expect(Math.abs(crashes[0]!.durationMs - pausesMs[0]!)).toBeLessThan(4_000);
      expect(await alone.listLost()).toEqual([]);
    },
  );

  test(
    "without a coordinator, three members resume after a power cut, and can fail over once the coordinator returns",
    TIMEOUT,
    async () => {
      const alone = await Alone.start(database, 3, "block");
      const { cluster, members } = alone;
      await Promise.all(members.map((host) => host.crash()));
      await Promise.all([members[0]!.start(), members[1]!.start()]);
      expect(await alone.untilStatus("db1", /db3 does not answer/)).toContain("rex agent continue --without db3");
      await alone.survive(() => members[2]!.start());
      await members[0]!.crash();
      await cluster.coordinator.start();
      const { primary } = await cluster.untilPrimary({ afterEpoch: 2, deadlineMs: 300_000 });
      expect(primary).not.toBe("db1");
      expect(await alone.listLost()).toEqual([]);
    },
  );

  test(
    "a primary restored from an old disk image is not made writable, even on an operator's command",
    TIMEOUT,
    async () => {
      const alone = await Alone.start(database, 2);
      const [primary] = alone.members;
      await primary!.crash();
      await primary!.start();
      await alone.untilWrite();
      // A snapshot of a running machine is like the disk after a crash at that moment.
      await primary!.freeze();
      const putBack = alone.takeImage("db1");
      primary!.thaw();
      await alone.writer.more(30);
      await primary!.crash();
      putBack();
      await primary!.start();
      const order = () => alone.agent("db1", "continue", "--without", "db2");
      const { stderr } = await until("a decision", async () => {
        const result = await order();
        return !result.stderr.includes("server-not-ready") && result;
      });
      expect(stderr).toMatch(/member-has-more|not-the-primary/);
      await alone.untilStatus("db1", /older copy/);
      await alone.cluster.coordinator.start();
      expect(await alone.cluster.untilPrimary({ afterEpoch: 2, deadlineMs: 300_000 })).toMatchObject({
        primary: "db2",
      });
      expect(await alone.listLost()).toEqual([]);
    },
  );

  test(
    "with `degrade`, while coordinator and replica are down, `rex agent continue` lets the primary commit alone until the replica returns",
    TIMEOUT,
    async () => {
      const alone = await Alone.start(database, 2);
      await alone.members[1]!.crash();
      const screen = await alone.untilStatus("db1", /last primary[^]*db2 does not answer/);
      const [, command = ""] = /`rex agent (continue[^`]*)`/.exec(screen) ?? [];
      const { stdout } = await alone.agent("db1", ...command.split(" "));
      expect(stdout).toMatch(/could not be compared with that of db2[^]*commits wait for another \d+ s/);
      const waiting = await alone.untilStatus("db1", /excused +db2/);
      expect(waiting).toContain("Commits go on without a replica in");
      await alone.untilWrite();
      expect((await alone.status("db1")).coordinator.silentMs).toBeGreaterThan(120_000);
      await alone.members[1]!.start();
      await alone.untilStatus("db1", /commits +are synchronous/);
      await alone.cluster.coordinator.start();
      await alone.cluster.untilOnline();
      await until("commits to be protected", async () => (await alone.cluster.status()).durability.settled);
      expect((await alone.cluster.rex(["events", "--json"])).stdout).toContain(
        "commits on db1 stopped waiting for db2",
      );
      expect(await alone.listLost()).toEqual([]);
    },
  );
}
