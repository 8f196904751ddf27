/** What a MariaDB server needs so that any member can replicate from any other. */
import { createHash } from "node:crypto";
import { chmodSync, existsSync, statSync } from "node:fs";
import { join } from "node:path";
import { isInner } from "../../../setup/address.ts";
import { putBlock } from "../../../setup/blocks.ts";
import { restartOrAsk, SetupError, textOf, writeFile, type Change } from "../../../setup/changes.ts";
import { on, passwordsFile, type Host } from "../../../setup/host.ts";
import type { Arranged, Arrangement, FoundServer, ServerFacts } from "../../../setup/server.ts";
import { isEmptyDirectory } from "../../../setup/unit-files.ts";
import type { Row } from "../../binlog/connection/connection.ts";
import { socketPathOf } from "../../binlog/options.ts";
import { followerIdOf } from "../../binlog/replication/server-id.ts";
import { connectionTo } from "./facts.ts";
import { optionDirectory } from "./find.ts";
import { LIVE, MANY_ERRORS } from "./requirements.ts";

const QUESTION_MS = 10_000;
/** After the package's files, and before the one that makes every start read-only. */
const FILE = "90-interrex-replication.cnf";
/** From 11.4 on a server without replicas of its own would keep its binary logs for ever. */
const PURGES = "loose_slave_connections_needed_for_purge = 0";
const TMPFILES = "/etc/tmpfiles.d/mariadb.conf";

const STATE_SQL = `
  SELECT (SELECT COUNT(*) FROM information_schema.processlist WHERE id <> CONNECTION_ID() AND user NOT IN ('system user', 'event_scheduler')
      AND NOT (user = 'root' AND host = 'localhost')) AS sessions,
    (SELECT COUNT(*) FROM mysql.global_priv WHERE user NOT IN ('', 'root', 'mysql', 'mariadb.sys', 'PUBLIC') AND user NOT LIKE 'interrex%') AS accounts,
    (SELECT COUNT(*) FROM information_schema.schemata WHERE schema_name NOT IN ('mysql', 'sys', 'test', 'information_schema', 'performance_schema'))
      + (SELECT COUNT(*) FROM information_schema.tables WHERE table_schema = 'test') AS objects,
    @@global.log_bin AS log_bin, @@global.log_slave_updates AS log_slave_updates`;

/** Runs the statements in one session, and returns the rows of the last. */
export async function ask(facts: ServerFacts, ...statements: string[]): Promise<Row[]> {
  const connection = connectionTo(socketPathOf(facts), facts.passwordFile);
  try {
    let rows: Row[] = [];
    for (const sql of statements) rows = await connection.ask(sql, QUESTION_MS);
    return rows;
  } finally {
    connection.discard();
  }
}

/** Null if the server is down. */
async function stateOf({ facts }: FoundServer): Promise<Record<string, number> | null> {
  if (facts.role === "down") return null;
  if (facts.trouble !== null)
    throw new SetupError([
      `MariaDB does not let root in: ${facts.trouble}`,
      "Write its password to /etc/interrex/passwords, mode 600: the lines [root] and password = PASSWORD",
    ]);
  const [row = {}] = await ask(facts, STATE_SQL);
  return Object.fromEntries(Object.entries(row).map(([name, value]) => [name, Number(value)]));
}

export async function isUnused(host: Host, found: FoundServer): Promise<boolean> {
  if (isEmptyDirectory(host, found.server.dataDirectory)) return true;
  const state = await stateOf(found);
  return state !== null && ["sessions", "accounts", "objects"].every((name) => state[name] === 0);
}

export async function arrange(host: Host, found: FoundServer, wanted: Arrangement): Promise<Arranged> {
  const { server, facts } = found;
  const { member, login, isCopied, isPrimary } = wanted;
  const state = await stateOf(found);
  if (state === null && !isCopied) throw new SetupError(["MariaDB is down: start it, then type this again"]);
  const directory = optionDirectory(host, facts.configFile);
  if (directory === null)
    throw new SetupError(["MariaDB reads no directory of option files: add an !includedir line to its option file"]);
  const isLogging = state?.["log_bin"] === 1;
  const lines = [
    ...(isLogging ? [] : ["log_bin = binlog"]),
    ...(isCopied || !isLogging ? [`server_id = ${followerIdOf(1, member)}`] : []),
    ...(state?.["log_slave_updates"] === 1 ? [] : ["log_slave_updates = 1"]),
    ...(isInner(facts.listenAddresses) ? ["bind-address = 0.0.0.0"] : []),
  ];
  const live = Object.entries({ ...LIVE, max_connect_errors: String(MANY_ERRORS) }).map(
    ([name, value]) => `${name} = ${value}`,
  );
  const path = on(host, join(directory, FILE));
  // What an interrupted setup has written may be in force by now.
  const kept = (textOf(path) ?? "").split("\n").filter((line) => line.includes(" = "));
  const settings = new Set([...kept, ...lines, ...live, PURGES]);
  const content = [
    "# Written by `rex agent setup --join`. Replication needs it, also without Interrex.",
    "[mariadbd]",
    ...settings,
    "",
  ].join("\n");
  const changes = writeFile({ path, content, mode: 0o644 }, `write ${path}`, [...settings]);
  const restart =
    isCopied || lines.length === 0 ? { changes: [], tasks: [] } : restartOrAsk(host, server, state?.["sessions"] === 0);
  if (restart.tasks.length > 0) return { changes, tasks: restart.tasks, words: {} };
  if (!isCopied && lines.length === 0 && facts.unfit.length > 0) {
    const apply = async (): Promise<void> => void (await ask(facts, `SET GLOBAL ${live.join(", ")}`));
    changes.push({ what: "give the running server these settings: no session is interrupted", details: [], apply });
  }
  changes.push(...restart.changes);
  if (login === null) return { changes, tasks: [], words: { rebuild: "clone" } };
  const password = {
    title: "the login of replicas",
    lines: [`[${login.name}]`, `password = ${login.password}`],
    place: "last",
    isSecret: true,
  } as const;
  changes.push(
    ...putBlock(passwordsFile(host), password, { uid: 0, gid: 0, mode: 0o600 }),
    ...(isPrimary ? await makeAccount(facts, login) : []),
  );
  return {
    changes,
    tasks: [],
    words: { rebuild: "clone", replicationUser: login.name, passwordFile: passwordsFile(host) },
  };
}

async function makeAccount(
  facts: ServerFacts,
  { name, password }: { name: string; password: string },
): Promise<Change[]> {
  // No log of the server gets the password itself.
  const once = createHash("sha1").update(password).digest();
  const hash = `*${createHash("sha1").update(once).digest("hex").toUpperCase()}`;
  const known = `SELECT 1 FROM mysql.user WHERE user = '${name}' AND authentication_string = '${hash}' AND repl_slave_priv = 'Y'`;
  if ((await ask(facts, known)).length > 0) return [];
  const account = `${name}@'%'`;
  const apply = async (): Promise<void> =>
    void (await ask(
      facts,
      `CREATE OR REPLACE USER ${account} IDENTIFIED BY PASSWORD '${hash}'`,
      `GRANT REPLICATION SLAVE ON *.* TO ${account}`,
    ));
  return [{ what: `create the account ${account}, which may replicate`, details: [], apply }];
}

/** Leaves the Unix socket to root and the server's account, where that shuts nobody out or `isWanted`. Spec: KERNEL-5 */
export async function closeSocket(host: Host, found: FoundServer, isWanted: boolean): Promise<Change[]> {
  const { socketDirectory, account } = found.facts;
  const directory = on(host, socketDirectory);
  // Others keep their sockets in a directory that is not the server's own, such as /tmp.
  if (!existsSync(directory) || statSync(directory).uid !== account.uid) return [];
  if (!isWanted && (await stateOf(found))?.["accounts"] !== 0) return [];
  const content = `# Interrex: the lease firewall cannot close a Unix socket, so others connect by TCP.\nd ${socketDirectory} 0700 ${account.name} root -\n`;
  const path = on(host, TMPFILES);
  const files = writeFile({ path, content, mode: 0o644 }, `write ${path}`);
  if ((statSync(directory).mode & 0o077) === 0) return files;
  const what = `close ${socketDirectory} to all but root and ${account.name}, for the lease firewall: others connect by TCP`;
  return [...files, { what, details: [], apply: () => chmodSync(directory, 0o700) }];
}

export function openSocket(host: Host): string[] {
  const path = on(host, TMPFILES);
  return textOf(path)?.startsWith("# Interrex:") ? [path] : [];
}
