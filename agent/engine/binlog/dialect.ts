/**
 * What MariaDB and MySQL do differently. `../mariadb/engine.ts` and `../mysql/engine.ts` each supply a dialect; the driver,
 * the probe and the rebuild in this folder serve both.
 */
import type { Endpoint } from "#shared/domain/messages.ts";
import type { MayOpen, Surroundings } from "../engine.ts";
import type { Walk } from "./log/tail.ts";
import type { Table } from "./conditions/table.ts";
import type { ConnectionTarget, ServerConnection, Ask } from "./connection/connection.ts";
import type { Control } from "./control.ts";
import type { Gtids } from "./errant/find.ts";
import type { BinlogOptions } from "./options.ts";
import type { LogReader, Remote } from "./probe/log-reader.ts";
import type { Rebuilding } from "./rebuild/rebuild.ts";
import type { Login } from "./replication/login.ts";
import type { SemiSync } from "./replication/semi-sync.ts";
import type { Receiving } from "./replication/take-tail.ts";
import type { Program } from "./server/start.ts";
import type { EngineCheck } from "../requirements.ts";

export interface Dialect {
  engine: "mariadb" | "mysql";
  program: Program;
  /** The variables that the server has persisted, which outweigh its option files. Throws a Refusal. */
  persisted?: (dataDirectory: string) => Record<string, string>;
  /**
   * Columns of a SELECT: `logs_all`, whether the binary log has all that the server writes and applies, and what
   * `conditions.everyProbe` needs.
   */
  columns: string;
  conditions: Table;
  /** Answers with no row when the server writes no binary log. Waits for a write to it that is under way. */
  logStatus: (version: string) => string;
  /** Asks for the `id` of each statement that is committing. */
  committing: string;
  logReader: (member: string, remote: Remote) => LogReader;
  /** For the server with this data directory. */
  walk: (dataDirectory: string) => Walk;
  /** The last sequence number before a file of the binary log. */
  numberBefore: (file: string, dataDirectory: string) => Promise<number>;
  receiving: Receiving;
  gtids: Gtids;
  follow: (control: Control, upstream: Endpoint, login: Login) => Promise<void>;
  adopt: (control: Control) => Promise<void>;
  promote: (control: Control, opening: Opening) => Promise<void>;
  /** Clean-up that runs in the background after a promotion. */
  afterPromotion?: (options: BinlogOptions, connection: ServerConnection, ms: number) => Promise<void>;
  /** Prepares a running server for SIGTERM, so that it ends soon; null where it does so anyway. */
  beforeStop: ((connection: ServerConnection, ms: number) => Promise<void>) | null;
  /** Takes its place when the stop ends the session block of a switch. */
  beforeSwitchStop?: (connection: ServerConnection, ms: number) => Promise<void>;
  /**
   * Comes before that, and resolves once no commit waits or can begin. With `isDone`, SIGKILL loses nothing that SIGTERM
   * would save. Null where SIGTERM acknowledges no commit that waits.
   */
  endCommits:
    | ((
        connection: ServerConnection,
        ms: number,
        stop: { dataDirectory: string; isForSwitch: boolean },
      ) => Promise<{ isDone: boolean }>)
    | null;
  demotion: DemotionDialect;
  semiSync: SemiSync;
  /** Frees a primary's dump threads that hang and keep their replicas out. Returns how many there were. */
  freeStreams?: (connection: ServerConnection, replica: ServerConnection) => Promise<number>;
  rebuild: (control: Rebuilding) => Promise<string>;
  check: (options: BinlogOptions, targets: CheckTargets) => Promise<EngineCheck[]>;
}

export interface CheckTargets {
  /** The own server, as the agent reaches it, and as replicas do. */
  own: ConnectionTarget;
  replicator: ConnectionTarget;
  /** The other members; null if the coordinator does not say. */
  among: Promise<Surroundings | null> | undefined;
}

export interface Opening {
  timeline: number;
  mayOpen: MayOpen;
  /** Called when commits are set to wait for `k` replicas, right before clients may write. */
  holdAccounts: (k: number) => Promise<void>;
  /** Makes a session for the promotion itself. */
  connect: () => ServerConnection;
}

export interface DemotionDialect {
  /** After these statements no commit is under way, and no account can begin one. */
  barrier: readonly string[];
  /** Whether some accounts are bound only for as long as the session of these statements lasts. */
  holdsLock: boolean;
  /** The accounts of connected clients that could write on a replica. */
  privilegedClients?: (ask: Ask) => Promise<string[]>;
}
