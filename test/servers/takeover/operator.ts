/** The operator of a takeover, who types only what was printed. */
import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import type { Status } from "#shared/protocol/api.ts";
import { setupMain } from "../../../agent/tools/setup/main.ts";
import type { SetupOptions } from "../../../agent/tools/setup/server.ts";
import type { RealCoordinator } from "../../support/harness/coordinator.ts";
import { fixedPorts } from "../../support/harness/ports.ts";
import { runRex } from "../../support/harness/rex.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { AgentByHand } from "../setup/agent-by-hand.ts";
import type { Case } from "./cases.ts";
import type { Server } from "./servers.ts";

export const WAIT = { deadlineMs: 90_000, everyMs: 300 };

type Choices = Pick<Case, "keepsDurability" | "waiting">;

export class Operator {
  /** All that setup has printed, by member. */
  readonly printed = new Map<string, string>();
  /** The durability that was typed, because Interrex has asked. */
  typedK: number | null = null;
  readonly agents = new Map<Server, AgentByHand>();
  readonly #drawn: Choices;
  readonly #servers: Server[];
  readonly #coordinator: RealCoordinator;

  constructor(drawn: Choices, servers: Server[], coordinator: RealCoordinator) {
    [this.#drawn, this.#servers, this.#coordinator] = [drawn, servers, coordinator];
  }

  rex(line: string): ReturnType<typeof runRex> {
    const environment = { REX_URL: this.#coordinator.url, REX_TOKEN: this.#coordinator.adminToken };
    return runRex(line.split(" "), { environment, timeoutMs: WAIT.deadlineMs });
  }

  async type(line: string): Promise<string> {
    const { status, stdout, stderr } = await this.rex(line);
    if (status !== 0) throw new Error(`${line}: ${stdout}${stderr}`);
    return stdout;
  }

  async status(): Promise<Status> {
    return JSON.parse((await this.rex("--json ls")).stdout) as Status;
  }

  /** Throws if the text names nothing to type. */
  async obey(text: string): Promise<void> {
    const [bar] = /member set \w+ never-primary on/.exec(text) ?? [];
    if (bar !== undefined) return void (await this.type(bar));
    const [keep, k] = /set durability sync (\d)/.exec(text) ?? [];
    if (keep === undefined) throw new Error(`nothing to type in: ${text}`);
    this.typedK = this.#drawn.keepsDurability ? Number(k) : 0;
    if (this.typedK > 0) return void (await this.type(keep));
    const [statements = ""] = /(?:SET GLOBAL|ALTER SYSTEM)[^`\n]+/.exec(text) ?? [];
    const reload = /SELECT pg_reload_conf\(\)/.exec(text) ?? [];
    for (const { name, sql } of this.#servers)
      if (this.#drawn.waiting.includes(name)) await sql(...statements.split("; "), ...reload);
  }

  async setUp(server: Server, options: SetupOptions): Promise<void> {
    let text = "";
    const print = (more: string) => void (text += more);
    const run = () =>
      setupMain(options, { apply: true, json: false }, { ...server.host, write: print, writeError: print });
    if ((await run()) !== 0) {
      await this.obey(text);
      if ((await run()) !== 0) throw new Error(text);
    }
    this.printed.set(server.name, (this.printed.get(server.name) ?? "") + text);
    const file = join(server.host.configuration, "agent.toml");
    const toml = readFileSync(file, "utf8");
    if (!toml.includes("\nkernel_door")) {
      // The firewall's rules and the usual port would be those of the machine that runs the tests.
      const [port] = await fixedPorts(1);
      const own = toml.replace(/^\[server]$/m, '$&\nkernel_door = "off"');
      writeFileSync(
        file,
        own.replace(/^(\[peer][^[]*^port = )\d+/m, (_, head: string) => `${head}${port}`),
      );
    }
    const agent = this.agents.get(server) ?? new AgentByHand(server.home);
    this.agents.set(server, agent);
    await agent.start(text);
  }

  until(what: string, isSo: (status: Status) => boolean): Promise<Status> {
    return until(what, WAIT, async () => {
      const status = await this.status();
      const { problems, founding, watch } = status;
      return isSo(status) ? status : notYet(JSON.stringify({ problems, founding, watch }));
    });
  }

  untilPrimary(name: string): Promise<Status> {
    return this.until(`${name} as the primary`, ({ datasources }) =>
      datasources.every(({ member, role, state }) => state === "online" && (role === "primary") === (member === name)),
    );
  }
}

export function untilRows(server: Server, sql: string, wanted: string[]): Promise<true> {
  return until(`${sql} on ${server.name}`, WAIT, async () => {
    const rows = await server.sql(sql).catch((error: unknown) => [String(error)]);
    return rows.join() === wanted.join() || notYet(rows.join());
  });
}
