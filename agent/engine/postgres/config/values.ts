/** Reads a PostgreSQL server's settings, and compares them with the values that an operator has typed. */
import type { ConfigTask } from "../../config/configurer.ts";
import type { ServerConnection } from "../connection/connection.ts";
import { MEMBER_FILE, SETTINGS_FILE } from "../files/configuration.ts";
import type { OverriddenSetting } from "#shared/domain/messages.ts";

export const CONFIG_QUERY_TIMEOUT_MS = 10_000;

/** A row of `pg_settings`. */
export interface PgSettingsRow {
  name: string;
  setting: string;
  unit: string | null;
  context: string;
  source: string;
  sourcefile: string | null;
  pending_restart: boolean;
}

/** A row of `pg_file_settings`. `name` is null for a syntax error. */
export interface PgFileSettingsRow {
  name: string | null;
  setting: string | null;
  sourcefile: string | null;
  sourceline: number | null;
  applied: boolean;
  error: string | null;
}

export interface SettingsSnapshot {
  /** When the configuration files were last loaded, by the session's process or by the postmaster before it. */
  loadedAt: string;
  shown: Map<string, PgSettingsRow>;
  /** The lines of the files as they are on disk, in the order in which they are read. */
  lines: PgFileSettingsRow[];
}

/**
 * The isolation level is set explicitly, because the session may have the operator's defaults and a standby refuses
 * `serializable`.
 */
const SETTINGS_SQL = `BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL client_encoding = 'UTF8';
  SELECT extract(epoch FROM pg_catalog.pg_conf_load_time())::text AS at,
    (SELECT pg_catalog.json_agg(s) FROM (SELECT pg_catalog.lower(name) AS name, reset_val AS setting, unit, context, source, sourcefile, pending_restart
      FROM pg_catalog.pg_settings) s) AS shown,
    (SELECT pg_catalog.json_agg(f ORDER BY seqno) FROM pg_catalog.pg_file_settings f) AS lines`;

/**
 * Reads the settings and closes the connection. The connection must be new, and without the agent's session settings,
 * which would hide the server's.
 */
export async function querySettings(connection: ServerConnection): Promise<SettingsSnapshot> {
  const timer = setTimeout(() => connection.discard(), CONFIG_QUERY_TIMEOUT_MS);
  try {
    const [row = {}] = await connection.queryLast(SETTINGS_SQL);
    const shown = new Map((row["shown"] as PgSettingsRow[]).map((each) => [each.name, each]));
    const lines = (row["lines"] ?? []) as PgFileSettingsRow[];
    for (const line of lines) line.name &&= line.name.toLowerCase();
    return { loadedAt: String(row["at"]), shown, lines };
  } finally {
    clearTimeout(timer);
    connection.discard();
  }
}

const UNITS = new Map(
  Object.entries({
    B: 1,
    kB: 2 ** 10,
    MB: 2 ** 20,
    GB: 2 ** 30,
    TB: 2 ** 40,
    us: 0.001,
    ms: 1,
    s: 1_000,
    min: 60_000,
    h: 3_600_000,
    d: 86_400_000,
  }),
);

/**
 * Parses a value into bytes or milliseconds. `unit`, such as `8kB`, applies to a number without its own unit. Returns
 * NaN if the value is not an amount.
 */
export function parseAmount(value: string, unit: string | null): number {
  const [, number, ownUnit] = /^\s*(-?\d+(?:\.\d*)?(?:e[+-]?\d+)?|0x[\da-f]+)\s*([a-z]*)\s*$/i.exec(value) ?? [];
  if (ownUnit) return Number(number) * (UNITS.get(ownUnit) ?? Number.NaN);
  return Number(number) * (unit === null ? 1 : parseAmount(/^\d/.test(unit) ? unit : `1${unit}`, null));
}

export function isSameValue(a: string, b: string, unit: string | null): boolean {
  const normalize = (value: string) =>
    value
      .toLowerCase()
      .replace(/^(?:on|true|yes)$/, "1")
      .replace(/^(?:off|false|no)$/, "0")
      .replaceAll(/\s*,\s*/g, ",");
  // The server rounds a value to its unit.
  const tolerance = unit === null ? 0 : parseAmount("1", unit) / 2;
  return normalize(a) === normalize(b) || Math.abs(parseAmount(a, unit) - parseAmount(b, unit)) <= tolerance;
}

/**
 * Lists the settings of `content` that the server takes from elsewhere, with a different value. `later` are the lines
 * that are read after the managed file.
 */
export function listOverridden(
  { content }: Pick<ConfigTask, "content">,
  later: readonly PgFileSettingsRow[],
  commandLine: ReadonlyMap<string, string>,
  shown: SettingsSnapshot["shown"],
): OverriddenSetting[] {
  return Object.entries(content.settings).flatMap(([name, value]) => {
    const line = later.findLast((each) => each.name === name);
    const other = commandLine.get(name) ?? line?.setting ?? value;
    if (isSameValue(other, value, shown.get(name)?.unit ?? null)) return [];
    if (commandLine.has(name)) return [{ name, by: "the server's command line: start the server once without it" }];
    const by = isFromAlterSystem(line)
      ? `ALTER SYSTEM: run ALTER SYSTEM RESET ${name} there`
      : `line ${line?.sourceline} of ${line?.sourcefile}: delete it, or move it above the include of interrex.conf`;
    return [{ name, by }];
  });
}

export function isFromAlterSystem(line: PgFileSettingsRow | undefined): boolean {
  return [SETTINGS_FILE, MEMBER_FILE].some((name) => line?.sourcefile?.endsWith(`/${name}`));
}
