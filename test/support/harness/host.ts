/** One host of a real cluster: the processes of its agent and guardian, and its server if it has one. */
import { mkdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { serverProcesses, signal, readProcessTitle } from "../../../agent/os/processes.ts";
import { agentConfig, STATE_DIRECTORY, type HostPlan } from "./agent-config.ts";
import { OwnedChild } from "./child.ts";
import { freezeAll, thawAll } from "./freeze.ts";
import { listSharedMemory, type SharedMemory } from "./postgres.ts";
import { REX } from "./rex.ts";
import { POSTGRES } from "./database.ts";
import type { StopMode } from "./server.ts";
import { notYet, until } from "./until.ts";
import { findGuardianPid, joinSharedMemory, listProcessesInDirectory } from "./tempdir.ts";

const END_GRACE_MS = 3_000;
const KILL_DEADLINE_MS = 20_000;
const KILL_POLL_MS = 2;
const SERVER_START_MS = 30_000;
const SERVER_POLL_MS = 20;

export class RealHost {
  readonly name: string;
  readonly plan: HostPlan;
  /** The shared memory that this host's servers were seen to hold. Cleanup removes it. */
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

  /**
   * The pid of the guardian, which stops the server when the lease expires and the agent cannot. It is null if there is
   * none.
   */
  get guardianPid(): number | null {
    return findGuardianPid(this.stateDirectory);
  }

  get stateDirectory(): string {
    return join(this.plan.directory, STATE_DIRECTORY);
  }

  /** Returns the pids of the agent's child processes of this kind, oldest first unless pids have wrapped around. */
  childPids(name: "connector" | "backup"): number[] {
    const program = new RegExp(`/${name}(?:\\.cjs|/main\\.ts)`);
    return listProcessesInDirectory(this.stateDirectory)
      .filter((pid) => program.test(readProcessTitle(pid)))
      .toSorted((a, b) => a - b);
  }

  /** The pids of the database server's processes. */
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
      // The agent gets the same priority as under its service unit.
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

  /** Configures the agent for another server, as an operator does after `pg_upgrade`, and restarts the agent. */
  async replaceServer(server: Partial<NonNullable<HostPlan["server"]>>): Promise<void> {
    Object.assign(this.#serverOrThrow(), server);
    writeFileSync(this.configPath, agentConfig(this.plan), { mode: 0o600 });
    await this.#agent?.end(END_GRACE_MS);
    await this.startAgent();
  }

  /**
   * Restarts the agent on its existing state, by default with the code of this checkout. The guardian keeps running.
   */
  async upgradeAgent(rex = REX): Promise<void> {
    this.#rex = rex;
    await this.#agent?.end(END_GRACE_MS);
    await this.startAgent();
  }

  /** Returns why the agent exited, with the end of its log. Returns null while it runs. */
  async agentFailure(): Promise<string | null> {
    if (!this.#agent || this.#agent.isRunning) return null;
    return `${this.#agent.name} ended (${await this.#agent.ended}):\n${this.#agent.logTail()}`;
  }

  /** Sends SIGKILL to every process of the database server, and to nothing else. Returns how many there were. */
  async kill(): Promise<number> {
    this.recordSharedMemory();
    const killed = new Set<number>();
    // This repeats because the postmaster may fork once more between the listing and its death.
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
    // No process may act on another's death. A subscription's worker would confirm the rows that wait for a replica.
    for (const pid of this.servers) signal(pid, "SIGSTOP");
    const killed = await this.kill();
    await this.#agent?.ended;
    this.#isFrozen = false;
    return killed;
  }

  /** Sends SIGKILL to the agent only. The guardian and the server keep running. */
  killAgent(): void {
    this.#agent?.kill();
  }

  /** Sends SIGKILL to the guardian only. A running agent starts a new one. */
  killGuardian(): void {
    const pid = this.guardianPid;
    if (pid !== null) signal(pid, "SIGKILL");
  }

  /** Sends SIGKILL to the agent and the guardian, so that no process on the host can fence the server. */
  killAgents(): void {
    this.killAgent();
    this.killGuardian();
  }

  /** Sends SIGSTOP to every process on the host, as if its machine had been paused. Returns how many were stopped. */
  async freeze(): Promise<number> {
    this.recordSharedMemory();
    this.#isFrozen = true;
    return (await freezeAll(`freezing ${this.name}`, () => this.#processes())).length;
  }

  /** Sends SIGCONT to every process on the host, in random order. */
  thaw(): void {
    thawAll(this.#processes());
    this.#isFrozen = false;
  }

  /**
   * Brings the host back, and returns a description of what was done. While the coordinator answers, an agent starts its
   * server (read-only) only at its own startup, so a running agent whose server is stopped is restarted.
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

  /** Starts the server without the agent, as an operator would. See `launchServer` in server.ts. */
  async launchServer(): Promise<void> {
    const server = this.#serverOrThrow();
    await (server.database ?? POSTGRES).launch(server.member, server);
  }

  /** Stops the server by hand, as `pg_ctl stop` would. */
  async stopServer(mode: StopMode = "fast"): Promise<void> {
    this.recordSharedMemory();
    const { database = POSTGRES, member } = this.#serverOrThrow();
    await database.stop(member, mode);
  }

  /** Stops the agent and its connector, as stopping their unit does. The guardian and the server keep running. */
  async endAgent(): Promise<void> {
    // A frozen process cannot react to SIGTERM.
    if (this.#isFrozen) this.killAgent();
    await this.#agent?.end(END_GRACE_MS, "SIGINT");
    for (const pid of this.childPids("connector")) signal(pid, "SIGKILL");
  }

  recordSharedMemory(): void {
    if (!this.plan.server) return;
    this.sharedMemory = joinSharedMemory(this.sharedMemory, listSharedMemory(this.plan.server.member.dataDirectory));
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
