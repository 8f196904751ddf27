/** What a transaction in a binary log has done, in words that hold no password and no value of a row. */
import { MAX_ERRANT } from "#shared/domain/errant.ts";
import { type Event, type Events, HEADER_BYTES, QUERY, statementOf, XID } from "../log/events.ts";

const NAME = "(?:[\\w$]+|`[^`]+`)";
const TABLE = `${NAME}(?:\\s*\\.\\s*${NAME})?`;
const TABLES = `TABLES?\\s+${TABLE}(?:\\s*,\\s*${TABLE})*`;

/** All that changes no data. A statement with a comment is not among it: the server executes some comments. */
const HARMLESS = [
  "FLUSH\\s[\\w\\s,]+",
  `FLUSH\\s+${TABLES}`,
  `ANALYZE\\s+${TABLES}(?:\\s+PERSISTENT\\s+FOR\\s+ALL)?`,
  `OPTIMIZE\\s+${TABLES}`,
].map((pattern) => new RegExp(`^${pattern}$`, "i"));

export function changesNoData(statement: string): boolean {
  return HARMLESS.some((pattern) => pattern.test(statement.trim()));
}

/** Words and names, up to the first thing that is a value or announces one. */
const BEGINNING = /^(?:(?!(?:VALUES?|SELECT|WHERE|IDENTIFIED|DEFAULT)\b)(?:[a-z_][\w$]*(?![\w$'"])|`[^`]*`|[\s.,]))*/i;

export function withoutValues(statement: string): string {
  const text = statement.trim().replace(/^(?:\/\*[^]*?\*\/\s*)+/, "");
  const [beginning = ""] = BEGINNING.exec(text) ?? [];
  return `${beginning.trim().replaceAll(/\s+/g, " ")}${beginning.length < text.length ? " ..." : ""}`.trim();
}

const TABLE_MAP = 19;
/** The types of row events: MariaDB's plain and compressed ones, and MySQL's. */
const ROWS = { INSERT: [23, 30, 166, 169], UPDATE: [24, 31, 39, 167, 170], DELETE: [25, 32, 168, 171] };
/** MySQL's compressed transaction, and MariaDB's compressed statement. */
const COMPRESSED = new Set([40, 165]);
const TABLE_ID_BYTES = 6;
/** A longer transaction has changed data, and is described by its beginning. */
const MAX_EVENTS = 200;
/** A longer statement counts as one that changes data. */
const MAX_STATEMENT = 65_536;

export interface Described {
  statement: string;
  isHarmless: boolean;
}

/** `from`: where the event with its GTID begins. Any event that is not known to be harmless counts as a change. */
export async function describe(events: Events, { from, to }: { from: number; to: number }): Promise<Described> {
  const tables = new Map<number, string>();
  const said = new Set<string>();
  let isHarmless = true;
  let place = from;
  for (let index = 0; place < to && index < MAX_EVENTS; index += 1) {
    const event = await events.at(place);
    if (event === null) break;
    place += event.bytes.length;
    if (index === 0 || event.type === XID) continue;
    if (event.type === QUERY) {
      const statement = statementOf(event.bytes, events.hasChecksums);
      if (/^(?:BEGIN|COMMIT)$/.test(statement)) continue;
      isHarmless &&= statement.length <= MAX_STATEMENT && changesNoData(statement);
      said.add(withoutValues(statement.slice(0, MAX_STATEMENT)));
      continue;
    }
    isHarmless = false;
    if (event.type === TABLE_MAP) tables.set(tableIdOf(event), tableOf(event));
    if (COMPRESSED.has(event.type)) said.add("compressed");
    const verb = Object.entries(ROWS).find(([, types]) => types.includes(event.type))?.[0];
    if (verb !== undefined) said.add(`${verb} ${tables.get(tableIdOf(event)) ?? "?"}`);
  }
  isHarmless &&= place === to;
  const statement = [...said].join("; ") || (isHarmless ? "empty" : "unknown events");
  return { statement: cut(statement, MAX_ERRANT.statement), isHarmless };
}

export function cut(text: string, length: number): string {
  return text.length <= length ? text : `${text.slice(0, length - 4)} ...`;
}

function tableIdOf({ bytes }: Event): number {
  return bytes.readUIntLE(HEADER_BYTES, TABLE_ID_BYTES);
}

/** Behind the id and two bytes of flags come the names of database and table, each between its length and a zero. */
function tableOf({ bytes }: Event): string {
  const database = HEADER_BYTES + TABLE_ID_BYTES + 2;
  const table = database + bytes.readUInt8(database) + 2;
  return [database, table].map((at) => bytes.toString("utf8", at + 1, at + 1 + bytes.readUInt8(at))).join(".");
}
