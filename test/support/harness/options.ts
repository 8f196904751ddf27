/** Options that several benchmarks have. Each function throws an Error that says what to type. */
import type { Database } from "./database.ts";
import { ALL_DATABASES } from "./databases.ts";

/** The version that Debian's packages of Patroni and repmgr are for, unless the environment names another. */
export function useDebianPostgres(): void {
  process.env["INTERREX_POSTGRES_BIN"] ??= "/usr/lib/postgresql/15/bin";
}

/** For `--engine`. */
export function databaseNamed(name: string): Database {
  const database = ALL_DATABASES.find(({ engine }) => engine === name);
  if (!database) throw new Error(`--engine ${name}: use postgres, mariadb or mysql`);
  useDebianPostgres();
  return database;
}

export function wholeNumber(option: string, text: string, least = 1): number {
  if (!/^\d+$/.test(text.trim()) || Number(text) < least)
    throw new Error(`--${option} ${text}: use a whole number from ${least} on`);
  return Number(text);
}

/** Those that are named with commas between; all, if none is. */
export function chosen<T extends string>(asked: string | undefined, all: readonly T[]): T[] {
  const names = asked?.split(",").map((name) => name.trim()) ?? all;
  const unknown = names.find((name) => !all.some((each) => each === name));
  if (unknown === undefined) return all.filter((each) => names.includes(each));
  throw new Error(`'${unknown}' is none of: ${all.join("; ")}`);
}
