/**
 * A connector in this process before one real server, which stands for both members. A move is what a switch does to a session, in
 * milliseconds: the session is saved, ends, logs in again and is restored.
 */
import { EventEmitter, once } from "node:events";
import { appendFileSync, chmodSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { zConnector } from "../../../agent/config/keys.ts";
import { Connector } from "../../../agent/connector/connector.ts";
import { configureKeeping } from "../../../agent/connector/keep/configure.ts";
import type { Keeper } from "../../../agent/connector/keep/keeper.ts";
import { MYSQL_PROTOCOL } from "../../../agent/connector/protocol/mysql.ts";
import { POSTGRES_PROTOCOL } from "../../../agent/connector/protocol/postgres.ts";
import type { Database } from "../../support/harness/database.ts";
import { optionFilePath } from "../../support/harness/mariadb.ts";
import type { RealMember } from "../../support/harness/postgres.ts";
import type { Stage } from "../../support/harness/stage.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { createServers } from "../../support/harness/test-servers.ts";
import {
  type ConnectorIdentity,
  operatorFiles,
  operatorIdentity,
} from "../../../agent/member/connector/certificate/identity.ts";
import { connectorFiles } from "../../../agent/member/connector/files.ts";
import type { ConnectorLog } from "../../../agent/connector/protocol/wire-protocol.ts";

const DEADLINE_MS = 60_000;
const DAY_MS = 86_400_000;
/** After this long, every catalog and every outdated snapshot is due again. */
const ALL_DUE_MS = 7_200_000;

/** A writable server that waits for no disk, and ends with the stage. `prepare` may change its files before it starts. */
export async function startServer(
  stage: Stage,
  database: Database,
  prepare: (member: RealMember) => void = () => {},
): Promise<RealMember> {
  const directory = mkdtempSync(join(stage.tempdir, "server-"));
  chmodSync(directory, 0o711);
  const software = await createServers(database, { directory });
  const [member] = software.members;
  if (database.engine === "postgres") {
    rmSync(join(member.dataDirectory, "standby.signal"));
    appendFileSync(join(member.dataDirectory, "postgresql.conf"), "fsync = off\nmax_connections = 520\n");
  } else
    appendFileSync(
      optionFilePath(member),
      "read-only = 0\nmax-connections = 520\nsync-binlog = 0\ninnodb-flush-log-at-trx-commit = 0\n",
    );
  prepare(member);
  await database.launch(member, software);
  return member;
}

export interface RigOptions {
  database: Database;
  server: RealMember;
  /** The lines of `password_file`. */
  passwords?: string[];
  /** More keys of `[connector]`. */
  keys?: Record<string, unknown>;
  /** What the connector shows with `client_tls`. */
  identity?: () => ConnectorIdentity;
}

/** `stayed`: a switch would cut the session; here it is rolled back, and the session continues. `ended`: the connector has cut it. */
export type Move = { kind: "moved" } | { kind: "stayed" | "ended"; reason: string };

export class Rig {
  readonly connector: Connector;
  /** The warnings of the connector, as JSON. */
  readonly warnings: string[] = [];
  port = 0;
  /** How many snapshots have succeeded. */
  snapshots = 0;
  /** Called when a snapshot begins. */
  onSnapshot = (): void => {};
  readonly #options: RigOptions;
  readonly #events = new EventEmitter();
  readonly #keepers = new Set<Keeper>();
  #epoch = 1;
  /** How far the connector's clock is ahead. */
  #skewMs = 0;
  #staysFor: string | null = null;

  private constructor(options: RigOptions) {
    const { database, server, passwords, keys, identity } = (this.#options = options);
    const protocol = database.engine === "postgres" ? "postgres" : "mysql";
    const file = join(mkdtempSync(`${server.socketDirectory}-connector-`), "passwords");
    if (passwords) writeFileSync(file, `${passwords.join("\n")}\n`, { mode: 0o600 });
    const given = { port: 0, protocol, keep_sessions: true, ...(passwords && { password_file: file }), ...keys };
    const warn = (fields: object, message: string) => void this.warnings.push(JSON.stringify({ message, ...fields }));
    const log = { info: () => {}, warn };
    const keeping = keepingWith(given, log, identity);
    if (!keeping) throw new Error("the rig needs keep_sessions");
    const { keeper } = keeping.protocol;
    keeping.protocol.keeper = (...ends) => this.#watched(keeper(...ends));
    this.connector = new Connector({
      dataservice: "alpha",
      listenHost: "127.0.0.1",
      listenPort: 0,
      dialTimeoutMs: DEADLINE_MS,
      protocol: protocol === "mysql" ? MYSQL_PROTOCOL : POSTGRES_PROTOCOL,
      keeping,
      now: () => performance.now() + this.#skewMs,
      onProblem: () => {},
      onHeld: this.#changed,
      log,
    });
  }

  static async start(options: RigOptions): Promise<Rig> {
    const rig = new Rig(options);
    ({ port: rig.port } = await rig.connector.start());
    rig.#route({ hold: false });
    return rig;
  }

  /** Starts a second connector like this one. */
  startAnother(): Promise<Rig> {
    return Rig.start(this.#options);
  }

  /** Moves the sessions, which must be idle. Of several, the result tells of one that has not moved. */
  async move(): Promise<Move> {
    // A switch would wait for it in vain.
    if ([...this.#keepers].some(({ isIdle }) => !isIdle)) return { kind: "stayed", reason: "busy" };
    this.#staysFor = null as string | null;
    const parked = await this.save();
    if (parked > 0) this.handOver();
    else this.#route({ hold: false });
    const { moved, cut } = await this.#untilNone("parked");
    if (this.#staysFor !== null && parked === 0) return { kind: "stayed", reason: this.#staysFor };
    if (cut[0] || moved === 0) return { kind: "ended", reason: cut[0]?.reason ?? "no session can be kept" };
    return { kind: "moved" };
  }

  /** Sessions leave as they become idle, and wait for `move`. */
  beginSwitch(): void {
    this.#route({ hold: true, switchTo: this.#member(this.#epoch + 1) });
  }

  /** Begins a switch, and resolves with the number of saved sessions when none is left to save. */
  async save(): Promise<number> {
    this.beginSwitch();
    return (await this.#untilNone("leaving")).parked;
  }

  /** Ends a switch. */
  handOver(): void {
    this.#epoch += 1;
    this.#route({ hold: false, inherits: this.#epoch - 1 });
  }

  /** How many sessions the connector says that it has cut. */
  get cuts(): number {
    return this.connector.moveTotals?.cut.reduce((sum, { count }) => sum + count, 0) ?? 0;
  }

  /** Elects another primary, as a failover does. */
  failOver(): void {
    this.#epoch += 1;
    this.#route({ hold: false });
  }

  /** Lets time pass until the connector has taken all the snapshots that it wants. */
  async takeSnapshots(): Promise<void> {
    await this.connector.snapshots?.sweep();
    this.#skewMs += ALL_DUE_MS;
    this.#route({ hold: false });
    await this.connector.snapshots?.sweep();
  }

  /** Whether the connector expects all sessions to survive a failover. */
  get expectsSurvival(): boolean {
    return [...this.#keepers].every(({ isIdle, blocker, snapshotBlocker }) => isIdle && !blocker && !snapshotBlocker);
  }

  /** Takes the server from the sessions without warning, and elects a primary that has all commits. */
  async losePrimary(): Promise<Move> {
    this.handOver();
    const { moved, cut } = await this.#untilNone("parked");
    return cut[0] || moved === 0
      ? { kind: "ended", reason: cut[0]?.reason ?? "no session can be kept" }
      : { kind: "moved" };
  }

  /** A second later, tells the connector that the primary's agent has just reported its server running. */
  reportPrimaryRunning(): void {
    this.#skewMs += 1_000;
    this.#route({ hold: false, heardMsAgo: 0 });
  }

  async untilEmpty(): Promise<void> {
    await until("the connector's sessions have ended", { deadlineMs: DEADLINE_MS, everyMs: 1 }, () => {
      const { active } = this.connector.report();
      return active === 0 || notYet(`${active} are open`);
    });
  }

  close(): Promise<void> {
    return this.connector.close();
  }

  #member(epoch: number): string {
    return `db${2 - (epoch % 2)}`;
  }

  #route(fields: { hold: boolean; switchTo?: string; inherits?: number; heardMsAgo?: number }): void {
    const { host, port } = this.#options.server;
    const target = { member: this.#member(this.#epoch), host, port };
    const route = { service: "read-write", epoch: this.#epoch, target, validMs: DAY_MS, ...fields } as const;
    this.connector.setRoute(route, performance.now() + this.#skewMs);
  }

  async #untilNone(state: "leaving" | "parked") {
    for (;;) {
      const { sessions } = this.connector.report();
      if (sessions?.[state] === 0) return sessions;
      await once(this.#events, "change", { signal: AbortSignal.timeout(DEADLINE_MS) }).catch((cause: unknown) => {
        throw new Error(`a session is still ${state}`, { cause });
      });
    }
  }

  readonly #changed = (): void => void setImmediate(() => this.#events.emit("change"));

  /** The connector says why a session has stayed only when it is cut, and reports changes at intervals. */
  #watched(keeper: Keeper): Keeper {
    const [save, restore] = [keeper.save.bind(keeper), keeper.restore.bind(keeper)];
    const [login, close] = [keeper.login.bind(keeper), keeper.close.bind(keeper)];
    keeper.login = async (...given) => {
      const passesFor = await login(...given);
      if (passesFor === null) this.#keepers.add(keeper);
      return passesFor;
    };
    keeper.close = () => {
      this.#keepers.delete(keeper);
      close();
    };
    keeper.save = async (...given) => {
      const saved = await save(...given).finally(this.#changed);
      this.#staysFor ??= saved.stayReason;
      return saved;
    };
    const takeSnapshot = keeper.takeSnapshot.bind(keeper);
    keeper.takeSnapshot = async (...given) => {
      this.onSnapshot();
      const taken = await takeSnapshot(...given);
      if (taken.stayReason === null) this.snapshots += 1;
      return taken;
    };
    keeper.restore = (...given) => restore(...given).finally(this.#changed);
    return keeper;
  }
}

/** With the files that an agent would send. */
export function keepingWith(given: object, log: ConnectorLog, identity?: () => ConnectorIdentity) {
  const connector = zConnector.parse(given);
  const files = operatorFiles({ connector });
  const own = files && operatorIdentity(files);
  return configureKeeping(
    connector,
    log,
    connectorFiles(connector, log, () => ({ identity: (identity?.() ?? own)?.pem })),
  );
}
