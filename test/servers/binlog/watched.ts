/** MariaDB or MySQL servers whose engines are given orders and asked all the time, as by their agents. db1 is the primary. */
import { expect, onTestFinished } from "vitest";
import type { SyncSet, ProblemReport } from "#shared/domain/messages.ts";
import type { Engine, Observation } from "../../../agent/engine/engine.ts";
import { type DesiredState, BEFORE_BOOTSTRAP } from "../../../agent/engine/conditions.ts";
import type { Database } from "../../support/harness/database.ts";
import { CLIENT } from "../../support/harness/mariadb.ts";
import { type RealMember, removeDirectory } from "../../support/harness/postgres.ts";
import type { ServerSoftware } from "../../support/harness/server.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { createServers } from "../../support/harness/test-servers.ts";
import { runAsAgent } from "../engine-contract/mysql-clients.ts";

export const STEP_MS = 60_000;
export const KILL = { fastMs: 0, killMs: 0, deadlineMs: STEP_MS };
export const POLL_LIMITS = { deadlineMs: STEP_MS, everyMs: 50 };
const PROBE_EVERY_MS = 200;

export class WatchedServer {
  readonly member: RealMember;
  readonly engine: Engine;
  /** Null while the test changes the server as its agent would. */
  orders: DesiredState | null = null;
  #health: Observation["health"] | null = null;
  readonly #timer = setInterval(() => void this.#probe(), PROBE_EVERY_MS);

  constructor(member: RealMember, engine: Engine) {
    this.member = member;
    this.engine = engine;
  }

  get codes(): string[] {
    return (this.#health?.troubles ?? []).map(({ code }) => code).filter((code) => code !== "disk-low");
  }

  run(...statements: string[]): Promise<void> {
    return runAsAgent(this.member, ...statements);
  }

  maintainUntilTestEnds(): void {
    const { orders } = this;
    this.orders = orders && { ...orders, isMaintenance: true };
    onTestFinished(() => void (this.orders = orders));
  }

  /** Runs the statements while the agent compares nothing, so that it finds all of them at once. */
  async runAtOnce(...statements: string[]): Promise<void> {
    const { orders } = this;
    this.orders = null;
    await this.run(...statements);
    this.orders = orders;
  }

  /** Waits until the agent reports these troubles and no others. */
  untilTroubles(...codes: string[]): Promise<ProblemReport[]> {
    return until(`${codes.join(", ") || "no trouble"} on ${this.member.name}`, POLL_LIMITS, () =>
      this.#health && this.codes.toSorted().join() === codes.toSorted().join()
        ? this.#health.troubles.filter(({ code }) => codes.includes(code))
        : notYet(JSON.stringify(this.#health)),
    );
  }

  /** Runs the statements, and waits for a new repair with each of these codes. Returns what these say was found. */
  async untilRepaired(codes: string[], change: () => Promise<unknown>): Promise<string> {
    const before = this.#health?.repairs?.at(-1)?.seq ?? 0;
    await change();
    return until(`the repair of ${codes.join(", ")}`, POLL_LIMITS, () => {
      const repairs = (this.#health?.repairs ?? []).filter(({ seq, code }) => seq > before && codes.includes(code));
      return codes.every((code) => repairs.some((repair) => repair.code === code))
        ? repairs.map(({ detail }) => detail).join("; ")
        : notYet(JSON.stringify(this.#health));
    });
  }

  /** The names of the lines of `--check` that are not ok. */
  async complaints(): Promise<string[]> {
    return (await this.engine.check()).filter(({ level }) => level !== "ok").map(({ name }) => name);
  }

  async close(): Promise<void> {
    clearInterval(this.#timer);
    await this.engine.fence(KILL);
    await this.engine.close();
  }

  async #probe(): Promise<void> {
    this.#health = (await this.engine.observe({ mayRestart: false, getDesired: () => this.orders })).health;
  }
}

/** The statements that a remedy quotes. */
export function statementsIn(remedy = ""): string[] {
  const quoted = /`(.+?)`/.exec(remedy.replaceAll("` and `SELECT", "; SELECT"))?.[1];
  if (quoted === undefined) throw new Error(`no statement in "${remedy}"`);
  return quoted.split("; ");
}

export interface Watched {
  primary: WatchedServer;
  replica: WatchedServer;
  /** Stopped servers with the same data, of no member. */
  spares: RealMember[];
  software: ServerSoftware;
  close: () => Promise<void>;
}

/** A primary with a table `kept`, and its replica. */
export async function watched(
  database: Database,
  { isSync, spares }: { isSync: boolean; spares: number },
): Promise<Watched> {
  const software = await createServers(database, { count: 2 + spares });
  const { directory, members } = software;
  const servers = members.slice(0, 2).map((member) => new WatchedServer(member, database.engineOf(member, software)));
  const [primary, replica] = servers as [WatchedServer, WatchedServer];
  const OK = { ok: true };
  expect(await Promise.all(servers.map(({ engine }) => engine.start(STEP_MS)))).toEqual([OK, OK]);
  expect(await primary.engine.promote(2, STEP_MS)).toEqual(OK);
  await primary.run(`CREATE TABLE ${CLIENT}.kept (id INT PRIMARY KEY)`);
  expect(await replica.engine.follow(primary.engine.endpoint, STEP_MS)).toEqual(OK);
  const setOf = (other: WatchedServer): SyncSet => ({ version: 1, k: isSync ? 1 : 0, members: [other.member.name] });
  expect(await replica.engine.sync(setOf(primary), STEP_MS)).toEqual(OK);
  expect(await primary.engine.sync(setOf(replica), STEP_MS)).toEqual(OK);
  primary.orders = { ...BEFORE_BOOTSTRAP, role: "primary", sync: setOf(replica) };
  replica.orders = { ...BEFORE_BOOTSTRAP, role: "replica", sync: setOf(primary), upstream: primary.engine.endpoint };
  const close = async () => {
    for (const server of servers) await server.close();
    for (const spare of members.slice(2)) await database.stop(spare, "immediate");
    await removeDirectory(directory);
  };
  return { primary, replica, spares: members.slice(2), software, close };
}
