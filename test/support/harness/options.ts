/**
 * Parses command-line options that several benchmarks share. For a bad value, each function throws an Error that says
 * what is allowed.
 */
import type { Database } from "./database.ts";
import { ALL_DATABASES } from "./databases.ts";

/**
 * Selects the PostgreSQL version that Debian's packages of Patroni and repmgr are built for, unless the environment
 * names another.
 */
export function useDebianPostgres(): void {
  process.env["INTERREX_POSTGRES_BIN"] ??= "/usr/lib/postgresql/15/bin";
}

/** Parses the value of `--engine`. */
export function parseEngineOption(name: string): Database {
  const database = ALL_DATABASES.find(({ engine }) => engine === name);
  if (!database) throw new Error(`--engine ${name}: use postgres, mariadb or mysql`);
  useDebianPostgres();
  return database;
}

export function parseWholeNumber(option: string, text: string, minimum = 1): number {
  if (!/^\d+$/.test(text.trim()) || Number(text) < minimum)
    throw new Error(`--${option} ${text}: use a whole number from ${minimum} on`);
  return Number(text);
}

/** Parses a comma-separated selection from `all`. Without a selection, returns all of them. */
export function parseSelection<T extends string>(text: string | undefined, all: readonly T[]): T[] {
  const names = text?.split(",").map((name) => name.trim()) ?? all;
  const unknown = names.find((name) => !all.some((each) => each === name));
  if (unknown === undefined) return all.filter((each) => names.includes(each));
  throw new Error(`'${unknown}' is none of: ${all.join("; ")}`);
}
