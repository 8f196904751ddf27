/**
 * Settings for the agent's own sessions, which override the defaults of the database and the role. A timeout or another
 * default meant for clients must not abort a promotion, a checkpoint or a probe, or change a result. The replication
 * role uses these settings too, so none of them may require a superuser.
 */

const SETTINGS: { name: string; value: string; since?: number }[] = [
  { name: "statement_timeout", value: "0" },
  { name: "lock_timeout", value: "0" },
  { name: "idle_in_transaction_session_timeout", value: "0" },
  { name: "idle_session_timeout", value: "0", since: 14 },
  { name: "transaction_timeout", value: "0", since: 17 },
  { name: "default_transaction_read_only", value: "off" },
  // A standby refuses `serializable`.
  { name: "default_transaction_isolation", value: "read committed" },
  // The owner of a database must not be able to make a superuser call the owner's functions.
  { name: "search_path", value: "pg_catalog" },
  { name: "client_encoding", value: "UTF8" },
  { name: "role", value: "none" },
  { name: "synchronous_commit", value: "local" },
  // With other values, these would change the meaning of the agent's statements.
  { name: "standard_conforming_strings", value: "on" },
  { name: "array_nulls", value: "on" },
  { name: "transform_null_equals", value: "off" },
  // With other values, these would change the format of the results that the agent reads.
  { name: "DateStyle", value: "ISO,MDY" },
  { name: "IntervalStyle", value: "postgres" },
  { name: "bytea_output", value: "hex" },
  { name: "extra_float_digits", value: "1" },
  { name: "quote_all_identifiers", value: "off" },
  { name: "client_min_messages", value: "notice" },
  // The agent expects some errors, and keeps its session after them.
  { name: "exit_on_error", value: "off" },
  // With low cost thresholds, every probe would be JIT-compiled or start a parallel worker.
  { name: "jit", value: "off" },
  { name: "max_parallel_workers_per_gather", value: "0" },
  // With less memory, a catalog query needs temporary files, which `temp_file_limit` or a full disk may refuse.
  { name: "work_mem", value: "4MB" },
];

/**
 * Returns the `options` startup parameter, which overrides the defaults of a database or role. `major` is the server's
 * major version, or null if unknown. It is needed because a server rejects settings that it does not know.
 * Spec: LOGIN-1
 */
export function sessionOptions(major: number | null): string {
  return formatOptions(SETTINGS, major);
}

/**
 * Returns the settings other than the timeouts as SET statements. This is for a session that reads the server's own
 * values, which startup options would hide.
 */
export function sessionStatements(): string {
  // `client_encoding` is left out. The client library sets it as a startup option, and after a SET, `pg_settings` would
  // no longer show that the value came from the client and is not the server's.
  const others = SETTINGS.filter(({ name }) => !name.endsWith("_timeout") && name !== "client_encoding");
  return others.map(({ name, value }) => `SET ${name} = '${value}'`).join("; ");
}

/** Returns options that only disable the timeouts, for a command that the operator runs. */
export function withoutTimeouts(major: number | null): string {
  const timeouts = SETTINGS.filter(({ name }) => name.endsWith("_timeout"));
  return formatOptions(timeouts, major);
}

function formatOptions(settings: typeof SETTINGS, major: number | null): string {
  return settings
    .filter(({ since = 0 }) => since <= (major ?? 0))
    .map(({ name, value }) => `-c ${name}=${value.replaceAll(" ", String.raw`\ `)}`)
    .join(" ");
}
