/** A running demo, and the commands that only its console has: they act on hosts, not on datasources. */
import type { Status } from "#shared/protocol/api.ts";
import { type CommandSpec, COMMAND_DEFAULTS, formatUsage } from "../../cli/commands/command.ts";
import { failure, usageFailure } from "../../cli/failure.ts";
import { writeJson } from "../../cli/session.ts";
import type { WritingClients } from "../../test/support/harness/clients.ts";
import type { RealCluster } from "../../test/support/harness/cluster.ts";
import { longestGapMs } from "../../test/support/harness/figures.ts";
import type { RealHost } from "../../test/support/harness/host.ts";
import type { ReadingClient } from "../../test/support/harness/reader.ts";
import { until } from "../../test/support/harness/until.ts";

const ACTIONS = ["kill", "crash", "freeze", "thaw", "start"] as const;
type Action = (typeof ACTIONS)[number];
const GOALS = ["primary", "online"] as const;

const NOTICED_MS = 10_000;
const POLL_EVERY_MS = 20;

export class Playground {
  readonly cluster: RealCluster;
  readonly clients: WritingClients;
  readonly reader: ReadingClient;
  /** The epoch whose primary was struck last: `wait primary` waits for a later one. */
  #struckEpoch = 0;
  #struckAtMs = 0;

  constructor(parts: Pick<Playground, "cluster" | "clients" | "reader">) {
    this.cluster = parts.cluster;
    this.clients = parts.clients;
    this.reader = parts.reader;
  }

  /** The demo's own commands, in the form of the console's. */
  get commands(): CommandSpec[] {
    return [this.#hostCommand(), this.#waitCommand(), this.#clientsCommand()];
  }

  #hostCommand(): CommandSpec {
    const spec: CommandSpec = {
      ...COMMAND_DEFAULTS,
      name: "host",
      operands: `HOST {${ACTIONS.join("|")}}`,
      summary: "strike a host of the demo, or bring it back",
      details: [
        "kill: SIGKILL to every process of its database server.",
        "crash: the same to its agent, its guardian and its server, as if the host had lost power.",
        "freeze, thaw: everything on it hangs, as a paused virtual machine does, and continues again.",
        "start: brings back what is down; the server comes up read-only.",
      ],
      complete: (before) => (before.length === 0 ? [...this.cluster.hosts.keys()] : before.length === 1 ? ACTIONS : []),
      run: async ({ operands }, session) => {
        const [name, word, ...rest] = operands;
        const action = ACTIONS.find((each) => each === word);
        if (name === undefined || !action || rest.length > 0)
          throw usageFailure(`'${["host", ...operands].join(" ")}'`, formatUsage(spec));
        if (!this.cluster.hosts.has(name)) {
          throw failure(
            "usage",
            `there is no host '${name}'`,
            `give one of ${[...this.cluster.hosts.keys()].join(", ")}`,
          );
        }
        const text = await this.#strike(name, action);
        if (session.json) writeJson(session, { host: name, action, done: text });
        else session.screen.write(`${text}\n`);
      },
    };
    return spec;
  }

  async #strike(name: string, action: Action): Promise<string> {
    const host = this.cluster.host(name);
    if (action === "thaw") return thaw(host);
    if (host.isFrozen) throw failure("usage", `${name} hangs`, `\`host ${name} thaw\` lets it continue`);
    // The coordinator may be down too.
    const before = await this.cluster.status().catch(() => null);
    if (action === "start") return startOrFail(host, before?.policy);
    if (action === "kill" && !host.plan.server) {
      throw failure("usage", `${name} carries no database server`, `\`host ${name} crash\` takes its agent down`);
    }
    if (before?.primary === name) [this.#struckEpoch, this.#struckAtMs] = [before.epoch, performance.now()];
    if (action === "freeze") return `${await host.freeze()} processes of ${name} hang`;
    return this.#end(host, action);
  }

  async #end(host: RealHost, action: "kill" | "crash"): Promise<string> {
    const { name } = host;
    const wasUp = host.isAgentRunning;
    const killed = action === "kill" ? await host.kill() : await host.crash();
    if (host.isAgentRunning && killed > 0) await this.#untilNoticed(name);
    const victims = [
      ...(action === "crash" && wasUp ? [`the agent of ${name}`] : []),
      ...(killed > 0
        ? [`${killed} processes of ${action === "crash" && wasUp ? "its server" : `the server of ${name}`}`]
        : []),
    ];
    return victims.length > 0 ? `killed ${victims.join(" and ")}` : `${name} was down already`;
  }

  /** A running agent reports this at once, if the coordinator is up. After that, `ls` and `wait` show the real state. */
  async #untilNoticed(name: string): Promise<void> {
    await until(`the coordinator hears of ${name}`, { deadlineMs: NOTICED_MS, everyMs: POLL_EVERY_MS }, async () => {
      const status = await this.cluster.status().catch(() => null);
      if (status === null) return true;
      const datasource = status.datasources.find(({ member }) => member === name);
      const isNews = datasource?.state !== "online" || datasource.dataserver.state !== "online";
      return isNews;
    });
  }

  #waitCommand(): CommandSpec {
    const spec: CommandSpec = {
      ...COMMAND_DEFAULTS,
      name: "wait",
      operands: `{${GOALS.join("|")}}`,
      summary: "wait until the dataservice has recovered, at most a minute",
      details: [
        "primary: until a primary lives that is not the one that was struck.",
        "online: until every member is ONLINE, but for crashed or frozen hosts and shunned datasources.",
      ],
      complete: (before) => (before.length === 0 ? GOALS : []),
      run: async ({ operands }, session) => {
        const goal = GOALS.find((each) => each === operands[0]);
        if (!goal || operands.length > 1) throw usageFailure(`'${["wait", ...operands].join(" ")}'`, formatUsage(spec));
        const status = await this.#wait(goal);
        const text =
          goal === "primary" ? `'${status.primary}' is primary in epoch ${status.epoch}` : "all that can be is ONLINE";
        if (session.json) writeJson(session, { wait: goal, primary: status.primary, epoch: status.epoch });
        else session.screen.write(`${text}\n`);
      },
    };
    return spec;
  }

  async #wait(goal: (typeof GOALS)[number]): Promise<Status> {
    try {
      const status = await this.cluster.untilPrimary({ afterEpoch: this.#struckEpoch });
      return goal === "primary" ? status : await this.cluster.untilOnline((now) => this.#excused(now));
    } catch (error) {
      throw failure("timed-out", (error as Error).message, "see `ls` and `events`");
    }
  }

  /** Members that are not waited for: hosts that are down, and datasources that only an operator brings back. */
  #excused(status: Status): string[] {
    const down = [...this.cluster.hosts.values()]
      .filter((host) => !host.isAgentRunning || host.isFrozen)
      .map(({ name }) => name);
    return [...down, ...status.datasources.filter(({ state }) => state === "shunned").map(({ member }) => member)];
  }

  #clientsCommand(): CommandSpec {
    return {
      ...COMMAND_DEFAULTS,
      name: "clients",
      summary: "show what the writing and reading applications have met with",
      details: ["The longest pause is counted from the last strike at a primary, or from the start."],
      run: async (_call, session) => {
        const rows = this.#clientRows();
        const readers = this.#readerRow();
        if (session.json) return writeJson(session, [...rows, readers]);
        for (const { client, acked, errors, longestPauseMs } of rows) {
          session.screen.write(
            `${client}: ${acked} writes acknowledged, ${errors} errors, longest pause ${longestPauseMs} ms\n`,
          );
        }
        const reads = Object.entries(readers.reads).map(([member, count]) => `${count} from ${member}`);
        session.screen.write(`${readers.client}: reads ${reads.join(", ") || "none"}, ${readers.errors} errors\n`);
      },
    };
  }

  #readerRow() {
    const { reads, errors } = this.reader;
    const counts = this.cluster.servers
      .map(({ member, port }) => [member, reads.get(port) ?? 0] as const)
      .filter(([, count]) => count > 0);
    return { client: "one that reads", reads: Object.fromEntries(counts), errors };
  }

  #clientRows() {
    const { perWrite, kept } = this.clients;
    const journals = [
      { client: "a connection per write", journal: perWrite },
      { client: "one kept connection", journal: kept },
    ];
    return journals.map(({ client, journal }) => {
      // The pause after a strike begins with the last acknowledgement before it.
      const pauseMs = longestGapMs(journal.acks, { sinceMs: this.#struckAtMs - 1_000, untilMs: performance.now() });
      return { client, acked: journal.acks.length, errors: journal.errors.length, longestPauseMs: Math.round(pauseMs) };
    });
  }
}

function thaw(host: RealHost): string {
  if (!host.isFrozen) return `${host.name} does not hang`;
  host.thaw();
  return `${host.name} continues`;
}

async function startOrFail(host: RealHost, policy = "automatic"): Promise<string> {
  try {
    if (policy !== "automatic" && host.plan.server && !host.isAgentRunning) {
      await host.startAgent();
      return `the agent of ${host.name} was started. In ${policy.toUpperCase()}, \`datasource ${host.name} recover\` starts its server`;
    }
    return await host.start();
  } catch (error) {
    throw failure("timed-out", (error as Error).message, "`ls` shows what is up");
  }
}

/** The text of `help` for the demo's own commands. */
export function renderDemoHelp(commands: readonly CommandSpec[]): string {
  const lines = commands.map((spec) => `  ${formatUsage(spec).padEnd(32)} ${spec.summary}`);
  return ["", "The demo adds:", ...lines, ""].join("\n");
}
