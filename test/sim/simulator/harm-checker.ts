/**
 * G8: a disturbance within the tolerance is harmless. This checker watches the servers, and long sessions without timeouts:
 * one directly on the primary, and through each connector a writer, and a reader on each replica.
 * Spec: CALM-1
 */
import { READ_ONLY } from "#shared/core/connector/read-only.ts";
import { READ_WRITE } from "#shared/core/connector/route-proof.ts";
import type { Destination } from "#shared/core/connector/route-rules.ts";
import type { Checkers } from "./checkers.ts";
import type { Coordinator } from "./coordinator.ts";
import type { Host } from "./host.ts";
import type { Listeners } from "./listeners.ts";
import type { World } from "./world.ts";

const LOOK_EVERY_MS = 100;
/** How much longer a client may wait than on a bare server. */
const MAX_WAIT_MS = 2_000;

interface HarmPorts {
  world: World;
  checkers: Checkers;
  coordinator: Coordinator;
  hosts: Host[];
  routers: Host[];
}

interface Sessions {
  writer: Destination | null;
  readers: Map<string, Destination>;
}

export class HarmChecker {
  /** The bootstrap begins an epoch, and so does each switch. */
  maxEpoch = 1;
  /** Members that an operator or a reboot has taken out of service. Their servers may stop, and their sessions end. */
  readonly excused = new Set<string>();
  switchTarget: string | null = null;
  readonly #untold = new Set<string>();
  readonly #ports: HarmPorts;
  readonly #lives = new Map<Host, number | null>();
  readonly #sessions = new WeakMap<Listeners, Sessions>();
  /** When each client was last served. One that never was is not judged. */
  readonly #servedAtMs = new Map<string, number>();
  #waitsUntilMs = 0;
  #acknowledged = 0;
  #isWatching = true;

  constructor(ports: HarmPorts) {
    this.#ports = ports;
    for (const host of ports.hosts) this.#lives.set(host, host.server.life);
    this.#look();
  }

  stop(): void {
    this.#isWatching = false;
  }

  /** Clients would wait for so long without Interrex too. */
  allowWait(forMs: number): void {
    this.#waitsUntilMs = Math.max(this.#waitsUntilMs, this.#ports.world.nowMs + forMs);
  }

  /** Without the coordinator, a replica that does not follow the switch's target yet falls behind, and must lose its readers. */
  excuseUntoldReplicas(): void {
    for (const { name, agent } of this.#ports.hosts)
      if (agent?.state?.durable.upstream?.member !== this.switchTarget) this.#untold.add(name);
  }

  endExcuses(): void {
    this.excused.clear();
    this.#untold.clear();
    this.switchTarget = null;
  }

  #fail(what: string): void {
    if (this.#isWatching) this.#ports.checkers.fail("G8", what);
  }

  #look(): void {
    if (!this.#isWatching) return;
    const { world, hosts, routers, coordinator } = this.#ports;
    for (const host of hosts) this.#judgeServer(host);
    const epoch = Math.max(...[coordinator, ...coordinator.rivals.all].map(({ stored }) => stored.durable.epoch));
    if (epoch > this.maxEpoch) this.#fail(`epoch ${epoch} is started`);
    const acknowledged = hosts.reduce((sum, { server }) => sum + server.acknowledged.length, 0);
    this.#judgeWait("a direct writer", acknowledged > this.#acknowledged);
    this.#acknowledged = acknowledged;
    for (const host of [...hosts, ...routers]) this.#judgeConnector(host);
    world.after(LOOK_EVERY_MS, () => this.#look());
  }

  #judgeServer(host: Host): void {
    const { name, server, leaseFirewall } = host;
    if (this.excused.has(name)) this.#lives.set(host, server.life);
    else if (server.life !== this.#lives.get(host)) this.#fail(`the server of ${name} is stopped`);
    else if (leaseFirewall.resetsSessions) this.#fail(`the firewall of ${name} resets sessions`);
  }

  #judgeWait(client: string, isServed: boolean): void {
    const { nowMs } = this.#ports.world;
    if (isServed) return void this.#servedAtMs.set(client, nowMs);
    const sinceMs = Math.max(this.#servedAtMs.get(client) ?? Infinity, this.#waitsUntilMs);
    if (nowMs - sinceMs > MAX_WAIT_MS) this.#fail(`${client} waits too long`);
  }

  /** A simulated connector is a part of its agent: its clients wait while that stands still, its sessions end with it, and it serves after the first poll. */
  #judgeConnector(host: Host): void {
    const listeners = host.agent?.isAlive && host.agent.listeners?.hasPolled ? host.agent.listeners : null;
    const client = `a writer through ${host.name}`;
    if (!listeners) return this.#judgeWait(client, this.#servedAtMs.has(client));
    const { writer, readers } = this.#sessions.get(listeners) ?? this.#connect(host, listeners);
    const { bootMs } = host.clock.read();
    const isProved = writer !== null && READ_WRITE.covers(listeners.writers, writer, bootMs);
    const isServed = isProved && READ_WRITE.dialable(listeners.writers, bootMs).length > 0;
    this.#judgeWait(client, isServed || (host.isHalted && this.#servedAtMs.has(client)));
    for (const [member, reader] of readers) {
      const mayWait = host.isHalted || this.excused.has(member);
      this.#judgeWait(
        `a reader of ${member} through ${host.name}`,
        mayWait || READ_ONLY.covers(listeners.readers, reader, bootMs),
      );
    }
  }

  #connect(host: Host, listeners: Listeners): Sessions {
    const sessions: Sessions = { writer: null, readers: new Map() };
    this.#sessions.set(listeners, sessions);
    listeners.onRoutes = () => this.#follow(host, listeners, sessions);
    listeners.onRoutes();
    return sessions;
  }

  #follow({ name, clock }: Host, { writers, readers }: Listeners, sessions: Sessions): void {
    const { bootMs } = clock.read();
    if (sessions.writer && READ_WRITE.isSuperseded(writers, sessions.writer)) {
      if (!this.excused.has(sessions.writer.target.member)) this.#fail(`a writer through ${name} is cut`);
      sessions.writer = null;
    }
    sessions.writer ??= READ_WRITE.dialable(writers, bootMs)[0] ?? null;
    for (const [member, reader] of sessions.readers) {
      if (!READ_ONLY.isSuperseded(readers, reader)) continue;
      if (!this.excused.has(member) && !this.#untold.has(member))
        this.#fail(`a reader of ${member} through ${name} is cut`);
      sessions.readers.delete(member);
    }
    for (const reader of READ_ONLY.dialable(readers, bootMs)) sessions.readers.set(reader.target.member, reader);
  }
}
