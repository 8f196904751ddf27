/**
 * Settings for the agent's own sessions, whatever is set for a database or a role: a time limit or another default for
 * clients must not end a promotion, a checkpoint or a probe, nor change an answer. None needs a superuser, because the
 * replication role uses them too.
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
  // The owner of a database must not have a superuser call his functions.
  { name: "search_path", value: "pg_catalog" },
  { name: "client_encoding", value: "UTF8" },
  { name: "role", value: "none" },
  { name: "synchronous_commit", value: "local" },
  // What a statement means.
  { name: "standard_conforming_strings", value: "on" },
  { name: "array_nulls", value: "on" },
  { name: "transform_null_equals", value: "off" },
  // How an answer is written.
  { name: "DateStyle", value: "ISO,MDY" },
  { name: "IntervalStyle", value: "postgres" },
  { name: "bytea_output", value: "hex" },
  { name: "extra_float_digits", value: "1" },
  { name: "quote_all_identifiers", value: "off" },
  { name: "client_min_messages", value: "notice" },
  // The agent expects some errors, and keeps its session after them.
  { name: "exit_on_error", value: "off" },
  // With low cost limits each probe would be compiled, or start a worker.
  { name: "jit", value: "off" },
  { name: "max_parallel_workers_per_gather", value: "0" },
  // With less, a query of the catalogs needs temporary files, which a limit or a full disk refuses.
  { name: "work_mem", value: "4MB" },
];

/**
 * The `options` of a connection's start, which override what is set for a database or a role. `major`: the server's
 * version; null when it is not known. A server refuses settings that it does not know.
 * Spec: LOGIN-1
 */
export function sessionOptions(major: number | null): string {
  return optionsOf(SETTINGS, major);
}

/** The others as statements, for a session that asks for the server's own values: options would hide these. */
export function sessionStatements(): string {
  // The client library chooses the encoding as an option, and after a SET nothing would show that.
  const others = SETTINGS.filter(({ name }) => !name.endsWith("_timeout") && name !== "client_encoding");
  return others.map(({ name, value }) => `SET ${name} = '${value}'`).join("; ");
}

/** The timeouts alone, for a command of the operator's. */
export function withoutTimeouts(major: number | null): string {
  const timeouts = SETTINGS.filter(({ name }) => name.endsWith("_timeout"));
  return optionsOf(timeouts, major);
}

function optionsOf(settings: typeof SETTINGS, major: number | null): string {
  return settings
    .filter(({ since = 0 }) => since <= (major ?? 0))
    .map(({ name, value }) => `-c ${name}=${value.replaceAll(" ", String.raw`\ `)}`)
    .join(" ");
}
