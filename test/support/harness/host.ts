/** One host of a real cluster: the processes of its agent and guardian, and its server if it has one. */
import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { serverProcesses, signal, titleOf } from "../../../agent/os/processes.ts";
import { agentConfig, STATE_DIRECTORY, type HostPlan } from "./agent-config.ts";
import { OwnedChild } from "./child.ts";
import { freezeAll, thawAll } from "./freeze.ts";
import { sharedMemoryOf, type SharedMemory } from "./postgres.ts";
import { REX } from "./rex.ts";
import { POSTGRES } from "./database.ts";
import type { StopMode } from "./server.ts";
import { notYet, until } from "./until.ts";
import { guardianIn, joinSharedMemory, processesIn } from "./tempdir.ts";

const END_GRACE_MS = 3_000;
const KILL_DEADLINE_MS = 20_000;
const KILL_POLL_MS = 2;
const SERVER_START_MS = 30_000;
const SERVER_POLL_MS = 20;

export class RealHost {
  readonly name: string;
  readonly plan: HostPlan;
  /** The shared memory that its servers held when it was last listed. */
  sharedMemory: SharedMemory = { files: [], segments: [] };
  #agent: OwnedChild | null = null;
  #isFrozen = false;
  /** The `rex.mjs` that runs the agent. */
  #rex: string;

  /** Writes the agent's configuration; starts nothing. */
  constructor(plan: HostPlan) {
    this.name = plan.name;
    this.plan = plan;
    this.#rex = plan.rex ?? REX;
    mkdirSync(plan.directory, { recursive: true, mode: 0o700 });
    writeFileSync(join(plan.directory, "token"), `${plan.token}\n`, { mode: 0o600 });
    writeFileSync(this.configPath, agentConfig(plan), { mode: 0o600 });
  }

  get configPath(): string {
    return join(this.plan.directory, "agent.toml");
  }

  get isAgentRunning(): boolean {
    return this.#agent?.isRunning ?? false;
  }

  get agentPid(): number | null {
    return this.isAgentRunning ? (this.#agent?.pid ?? null) : null;
  }

  /** The process that ends the server with the lease when the agent cannot; null if there is none. */
  get guardianPid(): number | null {
    return guardianIn(this.stateDirectory);
  }

  get stateDirectory(): string {
    return join(this.plan.directory, STATE_DIRECTORY);
  }

  /** The oldest first, unless pids have wrapped around. */
  childPids(name: "connector" | "backup"): number[] {
    const program = new RegExp(`/${name}(?:\\.cjs|/main\\.ts)`);
    return processesIn(this.stateDirectory)
      .filter((pid) => program.test(titleOf(pid)))
      .toSorted((a, b) => a - b);
  }

  /** The processes of its server. */
  get servers(): number[] {
    return this.plan.server ? serverProcesses(this.plan.server.member.dataDirectory) : [];
  }

  get isFrozen(): boolean {
    return this.#isFrozen;
  }

  async startAgent(): Promise<void> {
    const { directory, name } = this.plan;
    this.#agent = await OwnedChild.start({
      name: `the agent of ${name}`,
      // As its service unit starts it.
      command: "nice",
      args: ["-n", "-10", process.execPath, this.#rex, "agent", "--config", this.configPath],
      cwd: directory,
      logFile: join(directory, "agent.log"),
    });
  }

  /** Restarts the agent with another address for its coordinator. */
  async reachCoordinatorAt(url: string): Promise<void> {
    writeFileSync(this.configPath, agentConfig({ ...this.plan, coordinatorUrl: url }), { mode: 0o600 });
    await this.#agent?.end(END_GRACE_MS);
    await this.startAgent();
  }

  /** Gives the agent another server, as its operator does after `pg_upgrade`, and restarts it. */
  async serveAnother(server: Partial<NonNullable<HostPlan["server"]>>): Promise<void> {
    Object.assign(this.#serverOrThrow(), server);
    writeFileSync(this.configPath, agentConfig(this.plan), { mode: 0o600 });
    await this.#agent?.end(END_GRACE_MS);
    await this.startAgent();
  }

  /** Restarts the agent on its existing state, by default with the code of this checkout. Its guardian stays. */
  async upgradeAgent(rex = REX): Promise<void> {
    this.#rex = rex;
    await this.#agent?.end(END_GRACE_MS);
    await this.startAgent();
  }

  /** Why the agent has ended, with the end of its log; null while it runs. */
  async agentFailure(): Promise<string | null> {
    if (!this.#agent || this.#agent.isRunning) return null;
    return `${this.#agent.name} ended (${await this.#agent.ended}):\n${this.#agent.logTail()}`;
  }

  /** SIGKILL to every process of the server, and to nothing else. Returns how many there were. */
  async kill(): Promise<number> {
    this.noteSharedMemory();
    const killed = new Set<number>();
    // The postmaster may have forked once more between the look and its death.
    await until(`killing the server of ${this.name}`, { deadlineMs: KILL_DEADLINE_MS, everyMs: KILL_POLL_MS }, () => {
      const pids = this.servers;
      for (const pid of pids) {
        signal(pid, "SIGKILL");
        killed.add(pid);
      }
      return pids.length === 0 || notYet(`processes ${pids.join(", ")} are still there`);
    });
    return killed.size;
  }

  /** Kills every process, as if the host went down. Returns how many processes the server had. */
  async crash(): Promise<number> {
    this.killAgent();
    this.killGuardian();
    for (const pid of this.childPids("connector")) signal(pid, "SIGKILL");
    const killed = await this.kill();
    await this.#agent?.ended;
    this.#isFrozen = false;
    return killed;
  }

  /** SIGKILL to the agent alone: its guardian and its server continue. */
  killAgent(): void {
    this.#agent?.kill();
  }

  /** SIGKILL to the guardian alone; a running agent starts another. */
  killGuardian(): void {
    const pid = this.guardianPid;
    if (pid !== null) signal(pid, "SIGKILL");
  }

  /** SIGKILL to agent and guardian: nothing on the host fences the server after that. */
  killAgents(): void {
    this.killAgent();
    this.killGuardian();
  }

  /** SIGSTOP to everything on the host, as if its machine had been paused. Returns how many processes hang. */
  async freeze(): Promise<number> {
    this.noteSharedMemory();
    this.#isFrozen = true;
    return (await freezeAll(`freezing ${this.name}`, () => this.#processes())).length;
  }

  /** SIGCONT to everything on the host, in random order. */
  thaw(): void {
    thawAll(this.#processes());
    this.#isFrozen = false;
  }

  /**
   * Brings the host back. An agent starts the server, read-only, only when it starts itself. So an agent that runs
   * beside a stopped server is restarted. Returns what was done, in words.
   */
  async start(): Promise<string> {
    if (this.isAgentRunning && (!this.plan.server || this.servers.length > 0)) return `${this.name} is up already`;
    const [wasRunning, hadServer] = [this.isAgentRunning, this.servers.length > 0];
    if (wasRunning) await this.#agent?.end(END_GRACE_MS);
    await this.startAgent();
    const done = `the agent of ${this.name} was ${wasRunning ? "started again" : "started"}`;
    if (!this.plan.server || hadServer) return done;
    await this.#untilServerStarted();
    return `${done}, and has started the server, read-only`;
  }

  async #untilServerStarted(): Promise<void> {
    await until(`the server of ${this.name}`, { deadlineMs: SERVER_START_MS, everyMs: SERVER_POLL_MS }, async () => {
      const failure = await this.agentFailure();
      if (failure !== null) throw new Error(failure);
      return this.servers.length > 0;
    });
  }

  /** Starts the server by hand: see `launchServer`. */
  async launchServer(): Promise<void> {
    const server = this.#serverOrThrow();
    await (server.database ?? POSTGRES).launch(server.member, server);
  }

  /** Stops the server by hand, as `pg_ctl stop` would. */
  async stopServer(mode: StopMode = "fast"): Promise<void> {
    this.noteSharedMemory();
    const { database = POSTGRES, member } = this.#serverOrThrow();
    await database.stop(member, mode);
  }

  /** Ends the agent and its connector, as a stop of their unit does: the guardian and the server stay. */
  async endAgent(): Promise<void> {
    // A frozen process cannot react to SIGTERM.
    if (this.#isFrozen) this.killAgent();
    await this.#agent?.end(END_GRACE_MS, "SIGINT");
    for (const pid of this.childPids("connector")) signal(pid, "SIGKILL");
  }

  noteSharedMemory(): void {
    if (!this.plan.server) return;
    this.sharedMemory = joinSharedMemory(this.sharedMemory, sharedMemoryOf(this.plan.server.member.dataDirectory));
  }

  #processes(): number[] {
    return [this.agentPid, this.guardianPid]
      .filter((pid) => pid !== null)
      .concat(this.servers, this.childPids("connector"), this.childPids("backup"));
  }

  #serverOrThrow(): NonNullable<HostPlan["server"]> {
    if (!this.plan.server) throw new Error(`${this.name} carries no database server: name a member`);
    return this.plan.server;
  }
}
