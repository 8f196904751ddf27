/** What setup does differently for MariaDB and for MySQL. `setup.ts` of each engine supplies it. */
import type { Host } from "../host.ts";
import type { Arrangement, ServerFacts } from "../server.ts";
import type { OwnChecks } from "../../../engine/binlog/check.ts";
import type { Row } from "../../../engine/binlog/connection/connection.ts";
import type { Variables } from "../../../engine/binlog/support.ts";
import type { Change } from "../../../os/file-changes.ts";
import type { Task } from "../tasks.ts";

export type { Variables };

export interface SetupDialect {
  engine: "mariadb" | "mysql";
  /** The server's program, after which its group in option files is named, and its client. */
  program: string;
  client: string;
  /** The names that packages give its unit. */
  units: readonly string[];
  checks: Pick<OwnChecks, "needs" | "serviceTable" | "copyRights">;
  /** The table of accounts, and the condition for those that may log in with TLS alone. */
  accounts: { table: string; needsTls: string };
  /** The variables that a replica refuses while its SQL thread runs. */
  notWhileApplying: readonly string[];
  /** The option file of `--join`. Its name comes after those of the package's files, and before `zz-`. */
  replicationFile: string;
  /** What every start needs, whoever starts the server. */
  startSettings: Readonly<Record<string, string>>;
  /** What else makes a server unfit. `typed` makes the command line for statements. */
  unfit: (server: { variables: Variables; replica: Row | undefined }, typed: (sql: string) => string) => Task[];
  /** The password of the account that `--join` creates, from the one that the coordinator gives. */
  passwordOf: (given: string) => string;
  /** No change if the account is as it should be. */
  makeAccount: (facts: ServerFacts, login: { name: string; password: string }) => Promise<Change[]>;
  /** What else `--join` needs. `variables` is null while the server is down. Throws a SetupError. */
  arrange: (
    host: Host,
    server: { facts: ServerFacts; variables: Variables | null },
    wanted: Arrangement,
  ) => Promise<Arranging>;
  /** Takes back what the agent has set in the server itself, and says what of that is left to a person. */
  giveBack: (facts: ServerFacts) => { changes: Change[]; tasks: Task[] };
}

export interface Arranging {
  /** Lines for the option file that take a restart, and those that do not. */
  afterRestart: string[];
  others: string[];
  changes: Change[];
  tasks: Task[];
}
