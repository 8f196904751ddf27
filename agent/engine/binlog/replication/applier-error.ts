/**
 * Describes the error at which an applier has stopped, by its code and the names of objects. The server's own message
 * quotes rows and statements, in any language, and so stays in its error log. Spec: DATA-1
 */

const MEANINGS: Readonly<Record<number, string>> = {
  1021: "Disk full",
  1032: "Can't find record",
  1062: "Duplicate entry",
  1114: "The table is full",
  1205: "Lock wait timeout",
  1213: "Deadlock",
  1451: "A foreign key refers to the row",
  1452: "A foreign key refers to a missing row",
};
/** The errors whose message has only names: of a missing or existing object, of a column's type, or of the log. */
const NAMES_ONLY = new Set([
  1007, 1008, 1049, 1050, 1051, 1054, 1060, 1061, 1091, 1146, 1304, 1305, 1359, 1360, 1396, 1590, 1594, 1677, 1756,
  1950, 13_121, 13_146,
]);

/** MySQL's parallel applier begins with the transaction. */
const WORKER = /^Worker \d+ failed executing transaction '([^']*)'[^;]*; /;
const ROW_EVENT = /^Could not execute (\w+) event on table ([^;]+);/;
const STATEMENT = /^Error (?:executing row event: '([^]*)'$|'([^]*?)' on query\.)/;

/** The result begins with the code, which the coordinator reads. */
export function describeApplierError(code: number, message: string): string {
  const [prefix = "", gtid] = WORKER.exec(message) ?? [];
  const own = message.slice(prefix.length);
  const [, event, table] = ROW_EVENT.exec(own) ?? [];
  const place = `${event ? ` in ${event} on table ${table}` : ""}${gtid ? ` (transaction ${gtid})` : ""}`;
  // The message of a row event also has the warnings that came before its error.
  if (event || !NAMES_ONLY.has(code)) return `${code} ${MEANINGS[code] ?? "(see its server's error log)"}${place}`;
  const [, ofRows, ofStatement] = STATEMENT.exec(own) ?? [];
  return `${code} ${ofRows ?? ofStatement ?? own.replace(/ Query: [^]*/, "")}${place}`;
}
