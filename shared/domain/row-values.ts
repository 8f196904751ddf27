/**
 * Keeps the values of users' rows on their host. Servers and tools quote rows, keys and statements in their messages, and
 * the coordinator shows an agent's messages to every viewer and webhook. Spec: DATA-1
 */

/** The words after which a server or one of its tools quotes data. */
const BEFORE_DATA = [
  // The applier and the event scheduler of MariaDB and MySQL.
  String.raw` event on table [^;]+;`,
  String.raw`\bError '|\bQuery caused different errors|\bQuery(?: \(\w+\))?: |\bStatement: `,
  String.raw`\] (?:Slave|Replica)(?: SQL(?: for channel '\w*')?)?: |\bEvent Scheduler: \[`,
  // Their checks of tables, and InnoDB's dumps of records.
  String.raw`\bDuplicate entry '|\b[Ii]ncorrect \w+ value: |\bno partition for value |\bmisplaced row`,
  String.raw`\b(?:DATA |COMPACT |PHYSICAL )?(?:TUPLE|RECORD) ?[(:]|\btuple: `,
  // PostgreSQL, psql and pg_restore.
  String.raw`\b(?:STATEMENT|QUERY|LINE \d+|Command was|was running): |\b[Kk]ey \([^)]*\)=|\brow contains `,
  String.raw`\binvalid input (?:syntax|value) for |\bERROR: +in a function: `,
  // A verification names the damaged tables, and then quotes a check, which may have run users' functions on their rows.
  String.raw`\bis damaged in [^]*? \(`,
];
/** Nothing tells where a value ends, so the whole rest of the text goes. */
const DATA = new RegExp(`(${BEFORE_DATA.join("|")})[^]+`);

/** The result is never longer than the text. */
export function withoutRowValues(text: string): string {
  return text.replace(DATA, "$1…");
}

/** The keys under which polls and stored state have the messages of servers and tools. */
const MESSAGE_KEYS = new Set(["detail", "found", "said", "warnings"]);

/** A replacer for `JSON.stringify`, or a reviver for `JSON.parse`, that cuts those messages. */
export function dropRowValues(key: string, value: unknown): unknown {
  if (!MESSAGE_KEYS.has(key)) return value;
  if (Array.isArray(value)) return value.map((each) => dropRowValues(key, each));
  return typeof value === "string" ? withoutRowValues(value) : value;
}
