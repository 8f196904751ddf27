/** What the backups of MariaDB and MySQL servers have in common. */
import { Deadline } from "../../os/deadline.ts";
import type { BackupDriver } from "../backup-driver.ts";
import { type Row, ServerConnection } from "./connection/connection.ts";
import { literalPasswordOf, passwordOf } from "./connection/option-file.ts";
import { type BinlogOptions, socketPathOf } from "./options.ts";
import { until } from "../../os/wait.ts";

const KILL_TIMEOUT_MS = 10_000;
const POLL_EVERY_MS = 20;

/** Lends a session of the agent's account. */
export async function withSession<T>(
  options: BinlogOptions,
  use: (connection: ServerConnection) => Promise<T>,
): Promise<T> {
  const { user, passwordFile } = options;
  const connection = new ServerConnection({
    at: { socketPath: socketPathOf(options) },
    user,
    password: () => passwordOf(passwordFile, user),
    otherPassword: () => literalPasswordOf(passwordFile, user),
    takesKey: true,
  });
  try {
    return await use(connection);
  } finally {
    connection.discard();
  }
}

/** `isTools`: the condition on the process list that finds a statement of the tool. */
export function binlogBackups(options: BinlogOptions, isTools: string): Omit<BackupDriver, "tool"> {
  const endSessions = async (connection: ServerConnection): Promise<void> => {
    const deadline = new Deadline(KILL_TIMEOUT_MS);
    const ids = (await sessions(connection, isTools)).map(({ id }) => Number(id));
    // It may have ended by itself.
    for (const id of ids) await connection.ask(`KILL CONNECTION ${id}`).catch(() => {});
    // Until then a clone writes into the directory that is deleted next.
    const haveEnded = async () => (await sessions(connection, `id IN (${ids.join()})`)).length === 0;
    if (ids.length > 0) await until({ everyMs: POLL_EVERY_MS, deadline }, haveEnded);
  };
  const isBlocked = `state = 'Waiting for backup lock' AND NOT COALESCE(${isTools}, 0)`;
  return {
    runAs: options.runAs,
    variables: { MYSQL_UNIX_PORT: socketPathOf(options) },
    endSessions: () => withSession(options, endSessions),
    isBlocking: () => withSession(options, async (connection) => (await sessions(connection, isBlocked)).length > 0),
  };
}

function sessions(connection: ServerConnection, condition: string): Promise<Row[]> {
  return connection.ask(`SELECT id AS id FROM information_schema.processlist WHERE ${condition}`);
}
