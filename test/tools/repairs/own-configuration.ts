/** Gives each member settings that no other has, in every file that a repair could overwrite, and finds them again. */
import { appendFileSync, readFileSync } from "node:fs";
import { join } from "node:path";
import type { EngineName } from "#shared/domain/position.ts";
import { optionFilePath } from "../../support/harness/mariadb.ts";
import type { RealMember } from "../../support/harness/postgres.ts";
import type { Rows } from "./admin-session.ts";

type Query = (sql: string) => Promise<Rows>;

/** The settings in which the members differ on purpose. */
export const MARKS = ["own.file", "own.auto", "max_connect_errors", "host_cache_size"];

/** Call it before the server starts. */
export function markFiles(engine: EngineName, member: RealMember): void {
  if (engine !== "postgres") return appendFileSync(optionFilePath(member), `max-connect-errors = ${member.port}\n`);
  const append = (file: string, line: string): void => appendFileSync(join(member.dataDirectory, file), `${line}\n`);
  append("postgresql.conf", `own.file = '${member.name}'`);
  append("postgresql.auto.conf", `own.auto = '${member.name}'`);
  append("pg_hba.conf", `# rules of ${member.name}`);
}

/** MySQL stores persisted settings in its data directory, and only a running server can write them. */
export async function markRunning(engine: EngineName, { port }: RealMember, query: Query): Promise<void> {
  if (engine === "mysql") await query(`SET PERSIST host_cache_size = ${port}`);
}

/** Returns the marks that the member has lost. */
export async function findLostMarks(engine: EngineName, member: RealMember, query: Query): Promise<string[]> {
  const { name, port, dataDirectory } = member;
  const marks: Record<string, string> =
    engine === "postgres"
      ? { "current_setting('own.file', true)": name, "current_setting('own.auto', true)": name }
      : { "@@max_connect_errors": `${port}`, ...(engine === "mysql" && { "@@host_cache_size": `${port}` }) };
  const lost: string[] = [];
  for (const [setting, expected] of Object.entries(marks)) {
    const [row] = await query(`select ${setting} as value`);
    const value = String(row?.["value"]);
    if (value !== expected) lost.push(`${setting} is ${value} instead of ${expected}`);
  }
  if (engine === "postgres" && !readFileSync(join(dataDirectory, "pg_hba.conf"), "utf8").includes(`rules of ${name}`))
    lost.push("pg_hba.conf is not its own");
  return lost;
}
