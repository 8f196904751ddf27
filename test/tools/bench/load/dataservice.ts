/**
 * One dataservice of simulated agents. They send real polls over HTTP, as often as the coordinator asks for them, and obey
 * its commands at once. There are no database servers behind them, so a failover takes only as long as the protocol does.
 */
import { Agent, request } from "node:http";
import { setTimeout as pause } from "node:timers/promises";
import type { Poll } from "#shared/domain/messages.ts";
import { DEFAULT_SETTINGS } from "#shared/domain/settings.ts";
import { computeTimingChange, type TimingName, TIMINGS } from "#shared/domain/timing.ts";
import type { Client } from "../../../../cli/client.ts";
import { notYet, until } from "../../../support/harness/until.ts";
import { endStream, ScriptedMember } from "../../../unit/worker/members.ts";

const MEMBERS = ["db1", "db2", "db3"];
/** An agent's pause after a poll that was not answered. */
const RETRY_MS = 100;
const DEADLINE_MS = 60_000;
const POLL_EVERY_MS = 5;

/** What all agents of one benchmark share. */
export interface Line {
  url: string;
  client: Client;
  /** Called with the time that each answered poll took. */
  onPoll: (tookMs: number) => void;
  onError: (why: string) => void;
  /** Agents poll so many times as often as they are asked to. */
  speed?: number;
  timing?: TimingName;
}

interface SimulatedAgent {
  member: ScriptedMember;
  connections: Agent;
  /** Ends the pause before the next poll. */
  hurry: AbortController;
  pollMs: number;
}

export class LoadedDataservice {
  readonly name: string;
  readonly #line: Line;
  #agents: SimulatedAgent[] = [];
  #isOver = false;

  private constructor(name: string, line: Line) {
    this.name = name;
    this.#line = line;
  }

  /** Creates the dataservice, and lets its agents poll. Their first polls are spread over a second. */
  static async start(name: string, line: Line): Promise<LoadedDataservice> {
    const service = new LoadedDataservice(name, line);
    const members = MEMBERS.map((member) => ({ name: member }));
    const settings = { ...computeTimingChange(line.timing ?? "default", DEFAULT_SETTINGS), budget: 1_000 };
    const { tokens } = await line.client.create({ name, members, primary: "db1", settings });
    service.#agents = tokens.map(({ host, token }) => {
      const member = new ScriptedMember(host, token);
      member.poll = { ...member.poll, dataservice: name };
      const connections = new Agent({ keepAlive: true, maxSockets: 1 });
      return { member, connections, hurry: new AbortController(), pollMs: 1_000 };
    });
    for (const agent of service.#agents) void service.#live(agent);
    return service;
  }

  end(): void {
    this.#isOver = true;
    for (const { hurry, connections } of this.#agents) {
      hurry.abort();
      connections.destroy();
    }
  }

  /** Waits until it has a primary, and every member is ONLINE at the pace of rest. */
  async untilAtRest(): Promise<void> {
    const restingMs = TIMINGS[this.#line.timing ?? "default"].pollMs;
    await until(`${this.name} at rest`, { deadlineMs: DEADLINE_MS, everyMs: 200 }, async () => {
      if (this.#agents.some(({ pollMs }) => pollMs < Math.min(500, restingMs)))
        return notYet("its agents still poll fast");
      const { primary, datasources } = await this.#line.client.status(this.name);
      const isWhole = primary !== null && datasources.every(({ state }) => state === "online");
      return isWhole || notYet(JSON.stringify(datasources.map(({ state }) => state)));
    });
  }

  /** Lets the primary's server die, and returns how long it took until another member had the right to write. */
  async failOver(): Promise<number> {
    const dead = this.#agents.find(({ member }) => member.isOpen());
    if (!dead) throw new Error(`${this.name} has no primary`);
    const startedMs = performance.now();
    dead.member.die();
    for (const { member } of this.#agents) if (member !== dead.member) endStream(member);
    // Each agent notices by itself: its server has ended, or its stream.
    for (const agent of this.#agents) agent.hurry.abort();
    const limits = { deadlineMs: DEADLINE_MS, everyMs: POLL_EVERY_MS, isMeasured: true };
    await until(`another primary of ${this.name}`, limits, () => {
      const isReplaced = this.#agents.some(({ member }) => member.isOpen() && member.leaseLeftMs() !== null);
      return isReplaced;
    });
    const tookMs = performance.now() - startedMs;
    await this.#recover(dead.member.name);
    return tookMs;
  }

  /** As soon as the failover is complete. */
  async #recover(member: string): Promise<void> {
    await until(`the recovery of ${member}`, { deadlineMs: DEADLINE_MS, everyMs: 50 }, async () => {
      try {
        await this.#line.client.command(this.name, { command: "datasource-recover", member });
        return true;
      } catch (error) {
        return notYet((error as Error).message);
      }
    });
  }

  async #live(agent: SimulatedAgent): Promise<void> {
    await this.#pauseOf(agent, Math.random() * 1_000);
    while (!this.#isOver) {
      const obeyed = agent.member.obeyed.length;
      const isAnswered = await this.#speak(agent);
      const hasNews = agent.member.obeyed.length > obeyed;
      // The result of a command is reported at once.
      if (!hasNews) await this.#pauseOf(agent, isAnswered ? agent.pollMs / (this.#line.speed ?? 1) : RETRY_MS);
    }
  }

  async #speak(agent: SimulatedAgent): Promise<boolean> {
    try {
      const response = await agent.member.speak((poll, token) => this.#send(agent.connections, poll, token));
      if (!response.ok) this.#line.onError(`${response.status} ${await response.text()}`);
      const { reply } = agent.member;
      if (!response.ok || !reply) return false;
      // A much faster pace means that an operation has begun, and the others are told.
      const isNudging = reply.nextPollMs < agent.pollMs / 2;
      agent.pollMs = reply.nextPollMs;
      if (isNudging) this.#nudge(reply.call);
      return true;
    } catch (error) {
      if (!this.#isOver) this.#line.onError((error as Error).message);
      return false;
    }
  }

  #nudge(hosts: readonly string[]): void {
    for (const { member, hurry } of this.#agents) if (hosts.includes(member.name)) hurry.abort();
  }

  #send(connections: Agent, poll: Poll, token: string): Promise<Response> {
    const text = JSON.stringify(poll);
    const startedMs = performance.now();
    const { promise, resolve, reject } = Promise.withResolvers<Response>();
    const headers = {
      authorization: `Bearer ${token}`,
      "content-type": "application/json",
      "content-length": Buffer.byteLength(text),
    };
    const url = `${this.#line.url}/v1/dataservices/${this.name}/poll`;
    const sent = request(url, { method: "POST", agent: connections, headers }, (answer) => {
      let body = "";
      answer.setEncoding("utf8");
      answer.on("data", (chunk: string) => (body += chunk));
      answer.on("end", () => {
        this.#line.onPoll(performance.now() - startedMs);
        resolve(new Response(body, { status: answer.statusCode ?? 500 }));
      });
      answer.on("error", reject);
    });
    sent.on("error", reject);
    sent.end(text);
    return promise;
  }

  async #pauseOf(agent: SimulatedAgent, ms: number): Promise<void> {
    try {
      await pause(ms, undefined, { signal: agent.hurry.signal });
    } catch {
      // There is a reason to poll now.
    }
    if (agent.hurry.signal.aborted && !this.#isOver) agent.hurry = new AbortController();
  }
}
