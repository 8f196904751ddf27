/**
 * The simulated agents that `rex coordinator check` runs against a coordinator. They use the real state machine, shell
 * and connection to the coordinator, but their database servers are simulated. They store nothing and listen on no
 * port: messages between them are calls within this process.
 */
import { randomUUID } from "node:crypto";
import { leaseRemainingMs } from "#shared/core/member/lease.ts";
import { freshDurable, freshLive, NO_LEASE_FIREWALL, type MemberStep } from "#shared/core/member/state.ts";
import { begin, nextDeadlineMs, step } from "#shared/core/member/step.ts";
import type { OnPollEnd, ShellPorts } from "#shared/core/shell/ports.ts";
import { AgentShell } from "#shared/core/shell/shell.ts";
import type { Clocks } from "#shared/domain/clocks.ts";
import type { CheckObservations, SimulatedAgents, StartAgents, TimedPoll } from "#shared/domain/coordinator-check.ts";
import type { Poll } from "#shared/domain/messages.ts";
import type { MemberName } from "#shared/domain/names.ts";
import { DEFAULT_SETTINGS } from "#shared/domain/settings.ts";
import { CoordinatorClient } from "../../member/coordinator/client.ts";
import { isErrorResponse, UNREACHABLE, type PollOutcome } from "../../member/coordinator/failures.ts";
import { SimulatedServer } from "./server.ts";

type Options = Parameters<StartAgents>[0];

interface SimulatedHost {
  name: MemberName;
  server: SimulatedServer;
  client: CoordinatorClient;
}

export const startAgents: StartAgents = (options) => new Agents(options);

class Agents implements SimulatedAgents {
  readonly observed: CheckObservations = { polls: [], openings: [], violations: new Set() };
  readonly #servers = new Map<MemberName, SimulatedServer>();
  readonly #agents = new Map<MemberName, SimulatedHost & { shell: AgentShell }>();

  constructor(options: Options) {
    for (const { host: name, token } of options.tokens) {
      const server = new SimulatedServer(name, name === options.primary, this.#servers);
      const host = { name, server, client: new CoordinatorClient({ ...options, token }) };
      this.#servers.set(name, server);
      this.#agents.set(name, { ...host, shell: new AgentShell(this.#createPorts(host), firstStep(host, options)) });
    }
    for (const { shell } of this.#agents.values()) shell.start();
  }

  killServer(member: MemberName): void {
    const server = this.#servers.get(member);
    if (server) server.isRunning = false;
    // Each agent notices by itself that its server or its replication stream has ended.
    for (const { shell } of this.#agents.values()) shell.observe();
  }

  loseHost(member: MemberName): void {
    const agent = this.#agents.get(member);
    if (!agent) return;
    agent.server.isLost = true;
    agent.shell.stop();
    agent.client.close();
  }

  stop(): void {
    for (const member of this.#agents.keys()) this.loseHost(member);
  }

  #createPorts(host: SimulatedHost): ShellPorts {
    const { name, server } = host;
    const { openings, violations } = this.observed;
    return {
      machine: { step, nextDeadlineMs },
      clocks,
      after: (ms, then) => {
        const timer = setTimeout(then, ms).unref();
        return () => clearTimeout(timer);
      },
      soon: setImmediate,
      store: () => true,
      reportToGuardian: () => this.#checkSingleLease(),
      hasServer: true,
      observe: (then) => void setImmediate(() => then(server.view())),
      run: (task, { mayOpen }, then) =>
        void setImmediate(() => mayOpen((may) => then(may.ok ? server.run(task) : may))),
      cancelCopy: () => {},
      setFirewall: (_, then) => void setImmediate(() => then({ ok: true })),
      describeHost: () => ({ connector: null, peer: null }),
      poll: (poll, _, then) => void this.#poll(host, poll).then((ended) => then(...ended)),
      letsClientsThrough: () => false,
      nudge: (hosts) => this.#deliver(hosts, (shell) => shell.pollForPeer()),
      askPromises: (of, request, onPromise) =>
        this.#deliver(of, (shell) =>
          shell.promise(
            request,
            (terms) => typeof terms === "object" && terms && onPromise(shell.state.durable.host, terms),
          ),
        ),
      onLogEvent: (event) => {
        if (event.kind === "opened") openings.push({ member: name, epoch: event.epoch, atMs: performance.now() });
      },
      onBroken: (error) => void violations.add(`the agent of ${name} has ended: ${String(error)}`),
    };
  }

  #deliver(hosts: readonly MemberName[], receive: (shell: AgentShell) => void): void {
    setImmediate(() => {
      for (const { name, shell } of this.#agents.values()) if (hosts.includes(name) && !shell.isStopped) receive(shell);
    });
  }

  async #poll({ name, server, client }: SimulatedHost, poll: Poll): Promise<Parameters<OnPollEnd>> {
    const sentMs = performance.now();
    const outcome = await client.poll(poll);
    if (server.isLost) return [null];
    const reply = outcome.kind === "reply" ? outcome.reply : null;
    this.observed.polls.push({
      member: name,
      isFirst: poll.seq === 1,
      sentMs,
      tookMs: performance.now() - sentMs,
      leaseEpoch: reply?.lease?.epoch ?? null,
      failure: describeFailure(outcome),
    });
    return [reply, isErrorResponse(outcome)];
  }

  /**
   * Records a violation if two hosts hold a lease. A lost host's lease counts until it expires, because that host may
   * only be partitioned.
   */
  #checkSingleLease(): void {
    const now = clocks();
    const holders = [...this.#agents.values()].filter(({ shell: { state } }) => {
      const { lease } = state.durable;
      return lease !== null && leaseRemainingMs(lease, state.live.bootId, now) > 0;
    });
    if (holders.length > 1)
      this.observed.violations.add(`${holders.map(({ name }) => name).join(" and ")} held leases at the same time`);
  }
}

/** The simulated host has a lease firewall, like a host that `rex agent setup` has set up. */
function firstStep({ name, server }: SimulatedHost, { dataservice, fenceMs }: Options): MemberStep {
  const durable = { ...freshDurable({ dataservice, host: name }, randomUUID()), startCount: 1 };
  const [bootId, { endpoint }, nextPollMs] = [randomUUID(), server, DEFAULT_SETTINGS.pollMs];
  const live = freshLive({ bootId, place: bootId, fenceMs, endpoint, view: server.view(), nextPollMs });
  return begin(durable, { ...live, leaseFirewall: { ...NO_LEASE_FIREWALL, isEnabled: true } }, clocks());
}

/** Reads the clocks without /proc, unlike a real agent, because the console also runs on systems that have no /proc. */
function clocks(): Clocks {
  const monoMs = Math.round(performance.now());
  return { monoMs, bootMs: monoMs, wallMs: Date.now() };
}

function describeFailure(outcome: PollOutcome): TimedPoll["failure"] {
  if (outcome.kind === "reply") return null;
  if (outcome.kind === "problem")
    return { detail: `${outcome.code}: ${outcome.detail}`, remedy: "see the coordinator's log" };
  const { means, remedy } = { ...UNREACHABLE[outcome.cause], ...outcome };
  return { detail: `${means} (${outcome.detail})`, remedy: remedy.replaceAll("`coordinator`", "--url") };
}
