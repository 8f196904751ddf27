/** What setup does differently for MariaDB and for MySQL. `setup.ts` of each engine supplies it. */
import type { Host } from "../host.ts";
import type { Arrangement, ServerFacts } from "../server.ts";
import type { EngineChecks } from "../../../engine/binlog/check.ts";
import type { Row } from "../../../engine/binlog/connection/connection.ts";
import type { QueryTimeline } from "../../../engine/binlog/service-table.ts";
import type { GlobalVariables } from "../../../engine/binlog/support.ts";
import type { Change } from "../../../os/file-changes.ts";
import type { Task } from "../tasks.ts";

export type { GlobalVariables };

export interface SetupDialect {
  engine: "mariadb" | "mysql";
  /**
   * The name of the server program, which is also the name of its `[group]` in option files. `client` is the name of
   * the client program.
   */
  program: string;
  client: string;
  /** The names that packages give to the server's systemd unit. */
  units: readonly string[];
  checks: Pick<EngineChecks, "needs" | "serviceTable" | "copyRights">;
  accounts: {
    /** The table of accounts, and the SQL condition for accounts that require TLS. */
    table: string;
    needsTls: string;
    /** Whether the replication account has this password (any, if null) and its privileges, and is neither locked nor to expire. Without `host`, any of its rows counts. */
    isFit: (
      facts: ServerFacts,
      login: { name: string; host: string | null; password: string | null },
    ) => Promise<boolean>;
    /** Builds the `IDENTIFIED` clause for a password. */
    identify: (password: string) => string;
  };
  queryTimeline?: QueryTimeline;
  /** The variables that a replica refuses to change while its SQL thread runs. */
  notWhileApplying: readonly string[];
  /**
   * The name of the option file that `--join` writes. It must sort after the package's files, and before Interrex's
   * read-only options in `zz-interrex.cnf`.
   */
  replicationFile: string;
  /** The options that every start needs, whoever starts the server. */
  startSettings: Readonly<Record<string, string>>;
  /**
   * Lists the engine-specific reasons why a server cannot be managed. `formatCommand` builds the client command line
   * for a statement.
   */
  findBlockers: (
    server: { variables: GlobalVariables; replica: Row | undefined },
    formatCommand: (sql: string) => string,
  ) => Task[];
  /** Derives the password of the account that `--join` creates from the password that the coordinator provides. */
  derivePassword: (given: string) => string;
  /** Plans the engine-specific part of `--join`. `variables` is null while the server is down. Throws a SetupError. */
  arrange: (
    host: Host,
    server: { facts: ServerFacts; variables: GlobalVariables | null },
    wanted: Pick<Arrangement, "isPrimary" | "isCopied">,
  ) => Promise<DialectArrangement>;
  /** Plans to undo what the agent has set in the server itself, and lists what is left for the operator to undo. */
  restore: (facts: ServerFacts) => { changes: Change[]; tasks: Task[] };
}

export interface DialectArrangement {
  /** The lines for the option file that need a restart. `others` holds those that do not. */
  afterRestart: string[];
  others: string[];
  changes: Change[];
  tasks: Task[];
}
