/** The parsers of what clients send to a connector. */
import { MysqlActivity } from "../../../../agent/connector/keep/mysql/activity.ts";
import {
  readDriverName,
  parseHandshakeResponse,
  forceAuthSwitch,
} from "../../../../agent/connector/keep/mysql/handshake.ts";
import { Kills } from "../../../../agent/connector/keep/mysql/kills.ts";
import { PostgresActivity } from "../../../../agent/connector/keep/postgres/activity.ts";
import { CommitGuard } from "../../../../agent/connector/keep/postgres/commit-guard.ts";
import { message } from "../../../../agent/connector/keep/postgres/messages.ts";
import { saslprep } from "../../../../agent/connector/keep/postgres/saslprep.ts";
import { looksLikeDowngrade } from "../../../../agent/connector/keep/postgres/scram.ts";
import { hasUnstableLiteral } from "../../../../agent/connector/keep/postgres/sql-text.ts";
import { SessionIds } from "../../../../agent/connector/keep/session-ids.ts";
import { buildPacket } from "../../../../agent/connector/protocol/mysql-packets.ts";
import { MYSQL_PROTOCOL } from "../../../../agent/connector/protocol/mysql.ts";
import { POSTGRES_PROTOCOL } from "../../../../agent/connector/protocol/postgres.ts";
import type { SessionFilter } from "../../../../agent/connector/protocol/wire-protocol.ts";
import { readClientAddress, proxyHeader, readProxyHeader } from "../../../../agent/connector/proxy-protocol.ts";
import { GREETING, helloOf, MYSQL_OK } from "../../../unit/agent/connector/streams.ts";
import type { Random } from "../../../sim/simulator/random.ts";
import { bytesOf, damaged, type Input, repeating, type Target, textOf, wordsOf } from "./inputs.ts";

const ends = { wakeClient: () => {}, refuse: () => {} };
const CHUNK_BYTES = 1_400;
const sources = (folder: string, names: string) =>
  wordsOf(...names.split(" ").map((name) => `agent/connector/keep/${folder}/${name}.ts`));

const POSTGRES_WORDS = sources("postgres", "sql-text signals late-names commit-guard activity words");
const POSTGRES_SQL = [
  "set_config( cast('app.tenant' as text) , $1, true), current_setting('a.b', true)",
  "SET LOCAL app.user = e'it\\'s'; SET TIME ZONE 'UTC'; SHOW a.b -- why\n",
  "DO $x$ BEGIN EXECUTE format('set a.%s = 1', 2); LOAD 'x'; END $x$",
  "SELECT pg_cancel_backend( 57 ) /* a */, pg_terminate_backend($1::int), setseed (1)",
  "PREPARE p AS UPDATE t SET a = null, b = '{1,null}', c = '10:00 cet' WHERE d = 'now'; COMMIT",
];
const MYSQL_WORDS = sources(
  "mysql",
  "sql-effects sql-text ../../protocol/kill-parser parameter-types session-history losses",
);
const MYSQL_SQL = [
  "KILL QUERY 57; KILL HARD QUERY USER 'a'@'b'; SELECT CONNECTION_ID()",
  "SET @a := 1, @`b c` = 'it\\'s', @@session.sql_mode = \"x\" /*!50000 , NAMES utf8 */ # why\n",
  "SELECT ?, GET_LOCK('a', 1), FOUND_ROWS() INTO @x FROM `t` WHERE a IN (?, ?) LIMIT ? -- why\n",
  "CREATE TEMPORARY TABLE t (a int); LOCK TABLES t WRITE; PREPARE s FROM 'x'; CALL p(@y)",
];

const pg = (type: string, body = "") => message(type, bytesOf(body)).toString("latin1");
const my = (payload: string, sequence = 0) => buildPacket(sequence, bytesOf(payload)).toString("latin1");
const STARTUP = pg(" ", "\0\x03\0\0user\0app\0options\0-c app.a=1\0\0").slice(1);
const POSTGRES_REQUESTS = [
  ...POSTGRES_SQL.flatMap((sql) => [`Q${sql}\0`, `Ps\0${sql}\0\0\0`]),
  "B\0s\0\0\x01\0\x01\0\x01\0\0\0\x04\0\0\0\x39\0\0",
  "E\0\0\0\0\0",
  "F\0\0\x08\x1e\0\0\0\0\0\0",
  "CSs\0",
  "DSs\0",
  "S",
  "H",
  "drow",
  "c",
];
const MYSQL_REQUESTS = [
  ...[...MYSQL_SQL, "KILL QUERY ?"].flatMap((sql) => [`\x03${sql}`, `\x16${sql}`]),
  ...["\x17", "\xfa"].map((command) => `${command}\x01\0\0\0\0\x01\0\0\0\0\x01\x08\0\x39\0\0\0\0\0\0\0`),
  ...["\x0c", "\x18", "\x19", "\x1a", "\x1c"].map((command) => `${command}\x01\0\0\0`),
  "\x02shop",
  "\x0e",
  "\x1f",
  "\x11app\0\x01xshop\0",
];
const PREPARED = my("\0\x01\0\0\0\0\0\x01\0\0\0\0", 1) + my("\x03def", 2);

function seated() {
  const ids = new SessionIds();
  const add = (id: number) => ids.add({ shownId: id, user: "app", isReader: false, at: { member: "db1", id } });
  ids.move(add(57), { member: "db1", id: 58 });
  return { ids, idEntry: add(1), ends };
}

/** As a flow does: nothing is read while the filter holds bytes back. */
function converse(filter: SessionFilter, input: string, answerTo: (sent: Buffer) => string): void {
  const bytes = bytesOf(input);
  for (let at = 0, idle = 0; (at < bytes.length || filter.isHolding?.()) && idle < 3;) {
    const chunk = bytes.subarray(at, (at += filter.isHolding?.() ? 0 : CHUNK_BYTES));
    const sent = filter.toServer(chunk);
    idle = chunk.length + sent.length === 0 ? idle + 1 : 0;
    if (at >= bytes.length || filter.isHolding?.()) filter.toClient?.(bytesOf(answerTo(sent)));
  }
}

function postgresSession(input: string): void {
  const [guard, activity] = [new CommitGuard(seated()), new PostgresActivity()];
  // More is read after a move.
  activity.traces.queriedNames = new Set();
  const filter: SessionFilter = {
    toServer: (chunk) => (activity.fromClient(guard.toServer(chunk)), chunk),
    toClient: (chunk) => (activity.fromServer(chunk), guard.toClient(chunk)),
  };
  converse(filter, input, () => pg("1") + pg("C", "COMMIT\0") + pg("Z", "I"));
}

function mysqlSession(input: string): void {
  const dialect = { isMariadb: true, hasEof: false, hasAttributes: false };
  const activity = new MysqlActivity({
    dialect,
    kills: new Kills({ ...seated(), ...ends, dialect }),
    ...ends,
    cut: () => {},
  });
  const filter: SessionFilter = {
    toServer: (chunk) => activity.toServer(chunk),
    toClient: (chunk) => activity.toClient(chunk),
    isHolding: () => activity.isHolding,
  };
  converse(filter, input, (sent) => (sent[4] === 0x16 ? PREPARED : my(MYSQL_OK, 1)));
}

/** Damaged requests in sound frames, or a damaged stream. */
function stream(random: Random, requests: string[], frame: (request: string) => string): Input {
  const some = () =>
    Array.from({ length: random.whole(1, 4) }, () => frame(damaged(random, random.pick(requests))(0))).join("");
  return random.chance(0.3) ? damaged(random, some()) : repeating(some(), some(), some());
}

export const CLIENT_TARGETS: Record<string, Target> = {
  "proxy-header": {
    draw: (random) =>
      damaged(
        random,
        proxyHeader({ remoteAddress: "::1", localAddress: "::1", remotePort: 1, localPort: 2 }).toString("latin1"),
      ),
    read: (input) => readProxyHeader(bytesOf(input)).kind === "header" && readClientAddress(bytesOf(input)),
  },
  "postgres-login": {
    draw: (random) =>
      damaged(
        random,
        random.pick([
          STARTUP,
          `\0\0\0\x08\x04\xd2\x16\x2f${STARTUP}`,
          "SCRAM-SHA-256\0\0\0\0\x0by,,n=,r=\xc3\xa9\xcc\x81",
        ]),
      ),
    read: (input) => {
      const bytes = bytesOf(input);
      for (const read of [POSTGRES_PROTOCOL.resendable, POSTGRES_PROTOCOL.isCancel, saslprep]) read(bytes);
      looksLikeDowngrade(bytes, ["SCRAM-SHA-256-PLUS"]);
      new PostgresActivity().traces.recordStartup(bytes);
      converse(POSTGRES_PROTOCOL.readOnly(ends), input, () => "");
    },
  },
  "postgres-messages": {
    draw: (random) => stream(random, POSTGRES_REQUESTS, (request) => pg(request.slice(0, 1), request.slice(1))),
    read: postgresSession,
  },
  "postgres-sql": {
    draw: (random) => textOf(random, POSTGRES_SQL, POSTGRES_WORDS),
    read: (sql) => (postgresSession(pg("Q", `${sql}\0`)), hasUnstableLiteral(sql)),
  },
  "mysql-login": {
    draw: (random) => damaged(random, helloOf("pymysql", "1.1.0")),
    read: (input) => (forceAuthSwitch(bytesOf(input)), readDriverName(parseHandshakeResponse(bytesOf(input)))),
    mayRefuse: true,
  },
  "mysql-reader": {
    draw: (random) => stream(random, MYSQL_REQUESTS, my),
    read: (input) => {
      const filter = MYSQL_PROTOCOL.readOnly(ends);
      filter.toClient?.(bytesOf(my(GREETING)));
      converse(filter, my(helloOf("pymysql", "1.1.0"), 1) + input, () => my(MYSQL_OK, 2));
    },
  },
  "mysql-packets": { draw: (random) => stream(random, MYSQL_REQUESTS, my), read: mysqlSession },
  "mysql-sql": {
    draw: (random) => textOf(random, MYSQL_SQL, MYSQL_WORDS),
    read: (sql) => mysqlSession(my(`\x03${sql}`)),
  },
  "mysql-prepared": {
    draw: (random) => textOf(random, MYSQL_SQL, MYSQL_WORDS),
    read: (sql) => mysqlSession(my(`\x16${sql}`)),
  },
};
