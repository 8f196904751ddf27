/** Clients of the servers that speak MySQL's protocol, for the contract's tests. */
import { type Connection, createConnection, type RowDataPacket } from "mysql2/promise";
import { getSocketPath } from "../../../agent/engine/binlog/options.ts";
import { AGENT, CLIENT } from "../../support/harness/mariadb.ts";
import type { RealMember } from "../../support/harness/postgres.ts";
import type { LabSession } from "./lab.ts";

function asAgent(member: RealMember): Promise<Connection> {
  return createConnection({ socketPath: getSocketPath(member), user: AGENT });
}

/** Runs statements as an administrator. */
export async function runAsAgent(member: RealMember, ...statements: string[]): Promise<void> {
  const connection = await asAgent(member);
  for (const sql of statements) await connection.query(sql);
  await connection.end();
}

export async function delayOf(member: RealMember): Promise<number> {
  const connection = await asAgent(member);
  const [[status]] = await connection.query<RowDataPacket[]>("SHOW REPLICA STATUS");
  await connection.end();
  return Number(status?.["SQL_Delay"]);
}

export async function connect({ host, port }: RealMember): Promise<LabSession> {
  const connection = await createConnection({ host, port, user: CLIENT, database: CLIENT });
  // A server that is killed ends its clients: their own queries tell.
  connection.on("error", () => {});
  return {
    write: async (id) => void (await connection.query(`INSERT INTO kept VALUES (${id})`)),
    begin: async () => void (await connection.query("BEGIN")),
    commit: async () => void (await connection.query("COMMIT")),
    alter: async () => void (await connection.query("ALTER TABLE kept ALTER COLUMN id SET DEFAULT 0")),
    rows: async () => {
      const [rows] = await connection.query("SELECT id FROM kept");
      return (rows as { id: number }[]).map(({ id }) => id);
    },
    close: () => connection.destroy(),
  };
}
