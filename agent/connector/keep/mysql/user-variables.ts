/** Reads a session's user variables. Spec: KEEP-1 */
import { readInt } from "./packets.ts";
import { OWN_VARIABLE, type MysqlQueries, quoteIdentifier, type MysqlQueryResult } from "./queries.ts";
import { MAX_USER_VARIABLES } from "./sql-text.ts";
import { CannotMove } from "../errors.ts";

/** MariaDB truncates longer names in its list. */
const MAX_NAME_LENGTH = 64;
/** Each value is read both as text and in hex, so this is a third of what a session's state may take, less the rest. */
const MAX_VALUE_BYTES = 2_621_440;

/** Returns the names of the session's user variables, or null if the server does not list them for this account. */
export async function listUserVariables(queries: MysqlQueries): Promise<string[] | null> {
  const list = queries.dialect.isMariadb
    ? "information_schema.user_variables"
    : "performance_schema.user_variables_by_thread WHERE thread_id = PS_CURRENT_THREAD_ID()";
  const [result] = await queries.tryQuery([`SELECT variable_name FROM ${list}`]);
  const names = result?.rows.map(([name]) => name ?? "") ?? [];
  // The connector has set its own variable by now. If that is missing from the list, the server does not really list
  // the variables.
  return names.includes(OWN_VARIABLE) ? names.filter((name) => name !== OWN_VARIABLE) : null;
}

/** Builds the error for a session that may have user variables whose names the connector has not seen. */
export function unlistedVariablesError({ dialect }: MysqlQueries): Error {
  const remedy = dialect.isMariadb
    ? "install the plugin user_variables"
    : "turn performance_schema on, and GRANT SELECT ON performance_schema.user_variables_by_thread to the account";
  return new Error(`it may have user variables that cannot be listed: ${remedy}`);
}

/** Reads these variables, and returns the SET statements that restore them. */
export async function queryUserVariables(queries: MysqlQueries, names: string[]): Promise<string[]> {
  if (names.length > MAX_USER_VARIABLES || names.some((name) => name.length >= MAX_NAME_LENGTH))
    throw new CannotMove("too-large");
  const variables = names.map((name) => `@${quoteIdentifier(name)}`);
  // A response that is too large could not be read to its end, and a snapshot must leave the session usable.
  const lengths = variables.map((it) => `IFNULL(LENGTH(${it}), 0)`);
  const [[bytes] = []] = names.length === 0 ? [] : await queries.rows("LENGTH()", `SELECT ${lengths.join(" + ")}`);
  if (Number(bytes) > MAX_VALUE_BYTES) throw new CannotMove("too-large");
  const texts = variables.map((it) => `SELECT ${it}, HEX(${it}), CHARSET(${it}), COLLATION(${it})`);
  const results = await queries.query("the reading of user variables", texts);
  return results.flatMap((result, index) => {
    if (!queries.dialect.isMariadb && isUndefined(result)) return [];
    const [variable, value] = [variables[index], buildValueExpression(result)];
    // On MySQL, a NULL keeps the signedness of the variable's previous value.
    return `SET ${value === "CAST(null AS UNSIGNED)" ? `${variable} = ~0, ` : ""}${variable} = ${value}`;
  });
}

const [LONG, DOUBLE, LONGLONG, DECIMAL, VAR_STRING, GEOMETRY] = [3, 5, 8, 246, 253, 255];
const UNSIGNED = 0x20;

/** On MySQL, a variable that was never assigned has a type that no assignment can produce. */
function isUndefined({ columns: [column], rows: [row = []] }: MysqlQueryResult): boolean {
  return row[0] === null && row[2] === "binary" && !!column && readInt(column, column.length - 6, 1) === VAR_STRING;
}

/** Builds an expression with the variable's value, type, character set and collation. */
function buildValueExpression({ columns: [column], rows: [row = []] }: MysqlQueryResult): string {
  const [value = null, hex, charset, collation] = row;
  if (!column) return "NULL";
  // A column definition ends with the type (1 byte), the flags (2), the decimals (1) and a filler (2).
  const [type, flags] = [readInt(column, column.length - 6, 1), readInt(column, column.length - 5, 2)];
  if (type === GEOMETRY) throw new CannotMove("hidden-state");
  if (type === DOUBLE) return value === null ? "NULL + 0e0" : value.replace(/^[^e]*$/, "$&e0");
  if (type === LONG || type === LONGLONG) return `CAST(${value} AS ${flags & UNSIGNED ? "UNSIGNED" : "SIGNED"})`;
  if (type === DECIMAL) return value?.includes(".") ? value : `CAST(${value} AS DECIMAL(65))`;
  const text = value === null ? `CONVERT(NULL USING ${charset})` : `_${charset} x'${hex}'`;
  return `${text} COLLATE ${quoteIdentifier(collation ?? "")}`;
}
