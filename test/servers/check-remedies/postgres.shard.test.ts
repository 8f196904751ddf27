/**
 * The remedies of `rex agent --check` for PostgreSQL: a finding is provoked on real servers, its remedy is typed as it is printed,
 * and the finding ends. db1 is the primary, db2 its replica, and db3 a server of its own that is started by hand.
 * Spec: FOUND-5
 */
import { execFileSync } from "node:child_process";
import { X509Certificate } from "node:crypto";
import { appendFileSync, chmodSync, chownSync, mkdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { dirname, join, resolve } from "node:path";
import { afterAll, afterEach, beforeAll, expect, test, vi } from "vitest";
import type { Observation } from "../../../agent/engine/engine.ts";
import type { PostgresOptions } from "../../../agent/engine/postgres/options.ts";
import { notYet, until } from "../../support/harness/until.ts";
import { AUTHORITY, EXPIRED, GOOD, STRANGER } from "../../unit/agent/certificates.ts";
import { giveCertificate, postmasterOf, reload, setLogins } from "../postgres/members.ts";
import { mustBeOk, Replicated, STEP_MS, type Node } from "../postgres/replicated.ts";
import { server } from "../../support/servers/servers.ts";
import { statementsIn } from "../binlog/watched.ts";
import { printedRemedy } from "./printed.ts";
import { type, type Phrase } from "./typist.ts";
import { postgresEngine } from "../../../agent/engine/postgres/driver.ts";
import type { EngineCheck } from "../../../agent/engine/requirements.ts";

const POLL_LIMITS = { deadlineMs: 2 * STEP_MS, everyMs: 200 };
const LOCAL = "local all all trust";
/** How the test itself gets in. */
const BACKDOOR = "host all postgres 127.0.0.1/32 trust";
const STREAM = "host replication replicator,plain,newcomer 127.0.0.1/32 scram-sha-256";
const DATABASE = "host postgres replicator 127.0.0.1/32 scram-sha-256";
const PASSWORD = "right";

let stage: Replicated;
let db1: Node, db2: Node, db3: Node;
let home: string;
let passwordFile: string;
/** What the agents' configuration says otherwise than usual. */
let changes: Partial<PostgresOptions> = {};

beforeAll(async () => {
  const settings = ["wal_level = logical", "password_encryption = 'scram-sha-256'"];
  stage = await Replicated.make(server, { count: 3, settings: () => settings });
  [db1, db2, db3] = stage.nodes as [Node, Node, Node];
  home = join(stage.directory, "home");
  passwordFile = join(home, "passwords");
  vi.stubEnv("HOME", home);
  writeOwned(passwordFile, `*:*:*:*:${PASSWORD}\n`);
  for (const node of [db1, db2]) {
    await renewEngine(node);
    mustBeOk(await node.engine.start(STEP_MS));
  }
  mustBeOk(await db1.engine.promote(2, STEP_MS));
  psql(db1, `CREATE ROLE replicator LOGIN REPLICATION PASSWORD '${PASSWORD}'; CREATE TABLE kept (n int);`);
  mustBeOk(await db2.engine.follow(db1.engine.endpoint, STEP_MS));
  await stage.untilSame(db1, db2);
  rmSync(join(db3.member.dataDirectory, "standby.signal"));
  pgCtl(db3, "start");
  putBack();
});

afterEach(putBack);

afterAll(async () => {
  await stage.remove();
  vi.unstubAllEnvs();
});

function putBack(): void {
  changes = {};
  writeOwned(passwordFile, `*:*:*:*:${PASSWORD}\n`);
  for (const node of stage.nodes) rules(node, [LOCAL, STREAM, DATABASE]);
}

function optionsOf(node: Node): PostgresOptions {
  const runAs = stage.account && { ...stage.account, home };
  const usual = { runAs, passwordFile, replicationUser: "replicator", memberSlots: true };
  return { ...stage.controlOf(node).options, ...usual, ...changes };
}

/** As a restart of its agent. */
async function renewEngine(node: Node): Promise<void> {
  await node.engine.close();
  node.engine = postgresEngine(optionsOf(node));
}

function writeOwned(path: string, text: string): void {
  mkdirSync(dirname(path), { recursive: true });
  writeFileSync(path, text);
  chmodSync(path, 0o600);
  if (stage.account) chownSync(path, stage.account.uid, stage.account.gid);
}

function rules(node: Node, lines: string[]): void {
  setLogins(node.member, [BACKDOOR, ...lines]);
  reload(node.member);
}

/** Rules that the server has not read yet. It lets the test in only after it has dealt with an earlier reload. */
function nextRules(node: Node, lines: string[]): void {
  psql(node, "SELECT;");
  setLogins(node.member, [BACKDOOR, ...lines]);
}

function psql({ member }: Node, input: string): void {
  const words = ["-Xq", "-v", "ON_ERROR_STOP=1", "-h", member.host, "-p", String(member.port), "-U", "postgres"];
  execFileSync(join(stage.binDirectory, "psql"), words, { input, timeout: STEP_MS, stdio: "pipe" });
}

function asAccount(command: string, { member }: Node): void {
  const env = { PATH: `${stage.binDirectory}:/usr/bin:/bin` };
  execFileSync("sh", ["-c", `${command} >>${member.logFile}.by-hand`], {
    ...stage.account,
    env,
    cwd: "/",
    stdio: "ignore",
    timeout: STEP_MS,
  });
}

function pgCtl(node: Node, verb: string): void {
  asAccount(`pg_ctl -D ${node.member.dataDirectory} ${verb}`, node);
}

async function restart(node: Node): Promise<void> {
  if (node === db3) pgCtl(node, "restart");
  else mustBeOk(await node.engine.restart(STEP_MS));
}

/** Provokes by lines of `postgresql.conf`, whatever an earlier remedy has set. */
async function configure(node: Node, lines: string[], how: "reload" | "restart" = "reload"): Promise<void> {
  psql(node, lines.map((line) => `ALTER SYSTEM RESET ${line.split(" ")[0]};`).join("\n"));
  stage.configure(node, lines);
  if (how === "restart") await restart(node);
  else reload(node.member);
}

async function check(node: Node): Promise<EngineCheck[]> {
  const options = optionsOf(node);
  const other = node === db1 ? db2 : db1;
  const role = other === db1 ? "primary" : "replica";
  const others = [{ name: other.member.name, role, server: other.engine.endpoint } as const];
  const engine = postgresEngine(options);
  return engine.check(Promise.resolve({ durability: "async", others })).finally(() => void engine.close());
}

/** A reload takes a moment, and so does replication. */
function untilLine(
  node: Node,
  name: string,
  isSo: (line: EngineCheck | undefined, all: EngineCheck[]) => boolean,
): Promise<EngineCheck[]> {
  return until(`the line "${name}" of ${node.member.name}`, POLL_LIMITS, async () => {
    const all = await check(node);
    const line = all.find((each) => each.name === name);
    const unwell = all.filter((each) => each.level !== "ok" || each === line);
    return isSo(line, all) ? all : notYet(JSON.stringify(unwell));
  });
}

async function remedyOf(node: Node, name: string, part = ""): Promise<string> {
  const all = await untilLine(node, name, (line) => line?.remedy?.includes(part) === true);
  return all.find((each) => each.name === name)?.remedy ?? "";
}

/** A line is also missing when the server does not answer. */
async function untilEnded(node: Node, name: string): Promise<void> {
  const all = await untilLine(node, name, hasEnded);
  expect(all.find((each) => each.name === name)?.ok).not.toBe(false);
}

function hasEnded(line: EngineCheck | undefined, all: EngineCheck[]): boolean {
  const answers = all.some((each) => each.name === "server answers" && each.ok);
  return answers && (line === undefined || line.level === "ok");
}

/** What an operator on the host of `here` does. Where a remedy leaves a blank, it is filled in. */
function phrasesOn(here: Node): Phrase[] {
  let node = here;
  const goTo = (name = ""): void => {
    node = name === "the primary" ? db1 : (stage.nodes.find(({ member }) => member.name === name) ?? node);
  };
  const pathOf = (file: string) => resolve(node.member.dataDirectory, file);
  const edit = (file: string, change: (text: string) => string) =>
    writeFileSync(pathOf(file), change(readFileSync(pathOf(file), "utf8")));
  const filled = (text: string) =>
    text
      .replace("'...'", `'${PASSWORD}'`)
      .replace("TABLE ...", "TABLE scratch")
      .replace(/:PASSWORD$/, `:${PASSWORD}`);
  const password = (file: string, line: string) => edit(file, (text) => `${filled(line)}\n${text}`);
  return [
    [/on (the primary|db\d)(?:, in postgres)?[:,] /, goTo],
    [/in psql: (.*)/, (input) => psql(node, input)],
    [/((?:ALTER|SELECT|GRANT|CREATE) (?:'[^']*'|[^;])*?)(?:;|, where)/, (sql) => psql(node, `${filled(sql)};`)],
    [/restart the server/, () => restart(node)],
    [/((?:chmod|chown|kill) [^;]+)/, (command) => execFileSync("sh", ["-c", command])],
    [/(pg_ctl .*), as the server's account/, (command) => asAccount(command, node)],
    [
      /add to (\S+)(?: on (db\d))?: ([^;]+)/,
      (file, name, line) => {
        goTo(name);
        appendFileSync(pathOf(file), `${line}\n`);
      },
    ],
    [/(?:put this line first|this one) in (\S+): ([^;]+)/, (file, line) => edit(file, (text) => `${line}\n${text}`)],
    [/add "([^"]+)" to (\S+),/, (line, file) => appendFileSync(pathOf(file), `${line}\n`)],
    [/(map=\w+) to that rule/, (map) => edit("pg_hba.conf", (text) => text.replace(/ peer$/m, ` peer ${map}`))],
    [
      /delete line (\d+) of ([^;]+)/,
      (number, file) =>
        edit(file, (text) =>
          text
            .split("\n")
            .toSpliced(Number(number) - 1, 1)
            .join("\n"),
        ),
    ],
    [/add to (\S+) the line (\S+)/, password],
    [/this line in server.password_file: (\S+)/, (line) => password(passwordFile, line)],
    [
      /correct that line/,
      () => ["pg_hba.conf", "postgresql.conf"].map((file) => edit(file, (text) => text.replace(/^.*mistyped.*$/m, ""))),
    ],
    [/renew [^;]+/, () => giveCertificate(node.member, stage.account)],
    [/set member_slots = "(\w+)" in \[server\] on every member/, (to) => change({ memberSlots: to === "on" })],
    [/restart the agents/, () => Promise.all([db1, db2].map((each) => renewEngine(each)))],
    [/correct the line (\S+) in (\S+)/, (line, file) => password(file, line)],
    [
      /name a server.password_file with the line (\S+)/,
      (line) => {
        writeOwned(passwordFile, `${filled(line)}\n`);
        changes.passwordFile = passwordFile;
      },
    ],
    [
      /set port = (\d+) and socket_directory = "(.*)" in \[server\]/,
      (port, socketDirectory) => Object.assign(changes, { port: Number(port), socketDirectory }),
    ],
    [
      /set rebuild = "(rewind)" in \[server\]/,
      (kind) => Object.assign(changes, { rebuild: { kind, keepDirectory: home } }),
    ],
    [
      /put a client certificate for \S+ in (\S+) and its key in (\S+)/,
      (certificate, key) => {
        writeOwned(certificate, GOOD.cert);
        writeOwned(key, GOOD.key);
      },
    ],
  ];
}

async function expectRemedyToWork(node: Node, name: string, part?: string): Promise<void> {
  await type(await remedyOf(node, name, part), phrasesOn(node));
  await untilEnded(node, name);
}

function wantPassword(node: Node): void {
  writeOwned(passwordFile, "");
  nextRules(node, ["local all all scram-sha-256"]);
}

const change = (more: Partial<PostgresOptions>) => Object.assign(changes, more);
const MEMBERS = { db1: () => db1, db2: () => db2, db3: () => db3 };

/** The line of the check, a part of its remedy, on whose host, and what provokes it there. */
const CASES: [string, string, keyof typeof MEMBERS, (node: Node) => unknown][] = [
  ["data directory", "chmod 700", "db3", ({ member }) => chmodSync(member.dataDirectory, 0o755)],
  ["server answers", "pg_ctl", "db3", (node) => pgCtl(node, "stop")],
  ["server answers", "set port", "db3", () => change({ port: 1, socketDirectory: home })],
  ["server answers", "kill -HUP", "db3", (node) => rules(node, ["local all all reject"])],
  ["the agent's next login", "put this line", "db3", (node) => nextRules(node, [])],
  ["the agent's next login", "put this line", "db3", (node) => nextRules(node, ["local all all reject"])],
  ["the agent's next login", "put this line", "db3", (node) => wantPassword(node)],
  ["pg_hba.conf", "correct that line", "db3", (node) => nextRules(node, [LOCAL, "local all all mistyped"])],
  ["configuration of the server", "correct that line", "db3", (node) => stage.configure(node, ["mistyped = 1"])],
  ["the agent's next login", "pg_ident.conf, and", "db3", (node) => nextRules(node, ["local all all peer"])],
  [
    "superuser",
    "SUPERUSER",
    "db3",
    (node) => {
      psql(node, "CREATE ROLE watcher LOGIN IN ROLE pg_monitor;");
      change({ user: "watcher" });
    },
  ],
  ["fsync", "ALTER SYSTEM", "db3", (node) => configure(node, ["fsync = off"])],
  ["rewind", "full_page_writes", "db3", (node) => configure(node, ["full_page_writes = off"])],
  ["full_page_writes", "'on'", "db3", (node) => configure(node, ["full_page_writes = off"])],
  ["temp_file_limit", "1GB", "db3", (node) => configure(node, ["temp_file_limit = 512"])],
  [
    "rewind",
    "wal_log_hints",
    "db3",
    (node) => {
      stage.configure(node, ["wal_log_hints = off"]);
      pgCtl(node, "stop");
      asAccount(`pg_checksums --disable --no-sync ${node.member.dataDirectory}`, node);
      pgCtl(node, "start");
    },
  ],
  ["max_standby_streaming_delay", "30s", "db3", (node) => configure(node, ["max_standby_streaming_delay = -1"])],
  ["synchronous_standby_names", "''", "db3", (node) => configure(node, ["synchronous_standby_names = 'other'"])],
  [
    "WAL for a replica that was away",
    "wal_keep_size",
    "db3",
    (node) => change({ memberSlots: false }) && configure(node, ["wal_keep_size = 0"]),
  ],
  ["unlogged tables", "SET LOGGED", "db3", (node) => psql(node, "CREATE UNLOGGED TABLE scratch (n int);")],
  [
    "wal_level",
    "replica",
    "db3",
    // The next cases find theirs from the same start.
    (node) =>
      configure(
        node,
        ["wal_level = minimal", "max_wal_senders = 0", "hot_standby = off", "max_replication_slots = 0"],
        "restart",
      ),
  ],
  ["max_wal_senders", "'10'", "db3", () => {}],
  ["hot_standby", "'on'", "db3", () => {}],
  ["wal_receiver_create_temp_slot", "'off'", "db3", (node) => configure(node, ["wal_receiver_create_temp_slot = on"])],
  ["max_replication_slots", "ALTER SYSTEM", "db3", () => {}],
  ["archiving", "archive_mode", "db3", (node) => configure(node, ["archive_mode = on"], "restart")],
  ["recovery target", "delete line", "db3", (node) => configure(node, ["recovery_target_name = 'then'"], "restart")],
  [
    "recovery target",
    "ALTER SYSTEM RESET",
    "db3",
    (node) => {
      psql(node, "ALTER SYSTEM SET recovery_target_name = 'then';");
      return restart(node);
    },
  ],
  [
    "slot left",
    "pg_drop_replication_slot",
    "db3",
    (node) => {
      const segment = "SELECT pg_logical_emit_message(true, '', ''); SELECT pg_switch_wal(); CHECKPOINT;";
      psql(node, "ALTER SYSTEM SET max_slot_wal_keep_size = 0; ALTER SYSTEM SET wal_keep_size = 0;");
      psql(node, "SELECT pg_reload_conf(); SELECT pg_create_physical_replication_slot('left', true);");
      psql(node, segment.repeat(3));
    },
  ],
  [
    "TLS files",
    "chmod 600",
    "db3",
    async (node) => {
      giveCertificate(node.member, stage.account);
      await configure(node, ["ssl = on"], "restart");
      chmodSync(join(node.member.dataDirectory, "server.key"), 0o644);
    },
  ],
  ["password file", "chmod 600", "db2", () => chmodSync(passwordFile, 0o644)],
  ["db2 may stream from here", "host replication", "db1", (node) => rules(node, [LOCAL])],
  ["streaming from db1", "pg_hba.conf on db1", "db2", () => rules(db1, [LOCAL])],
  ["streaming from db1", "correct the line", "db2", () => writeOwned(passwordFile, "*:*:*:*:wrong\n")],
  ["streaming from db2", "the line", "db1", () => writeOwned(passwordFile, "")],
  ["streaming from db2", "name a server.password_file", "db1", () => change({ passwordFile: null })],
  [
    "streaming from db2",
    "ALTER ROLE",
    "db1",
    () => change({ replicationUser: "plain" }) && psql(db1, `CREATE ROLE plain LOGIN PASSWORD '${PASSWORD}';`),
  ],
  [
    "streaming from db2",
    "CREATE ROLE",
    "db1",
    () => change({ replicationUser: "newcomer" }) && rules(db2, [LOCAL, "host replication all 127.0.0.1/32 trust"]),
  ],
  ["max_connections among members", "'100'", "db3", (node) => configure(node, ["max_connections = 50"], "restart")],
];

test.each(CASES)("the printed remedy fixes the finding '%s': %s", async (name, part, member, provoke) => {
  const node = MEMBERS[member]();
  await provoke(node);
  await expectRemedyToWork(node, name, part);
});

test("the agent logs in with its role's password once the server requires one", async () => {
  psql(db3, `ALTER ROLE postgres PASSWORD '${PASSWORD}';`);
  wantPassword(db3);
  const [, other = ""] = (await remedyOf(db3, "the agent's next login")).split("; or ");
  expect(other).toContain("server.password_file");
  await type(other, phrasesOn(db3));
  psql(db3, "SELECT pg_reload_conf();");
  await untilEnded(db3, "the agent's next login");
});

test("a server that times out is not reported as lacking a pg_hba.conf rule", async () => {
  const postmaster = postmasterOf(db3.member.dataDirectory);
  process.kill(postmaster, "SIGSTOP");
  const lines = await check(db3).finally(() => process.kill(postmaster, "SIGCONT"));
  expect(lines.find(({ name }) => name === "server answers")?.remedy).toMatch(/^check again; /);
  await untilEnded(db3, "server answers");
});

/** What `ls` prints for a trouble of this server, once its agent has seen it. */
async function remedyOfTrouble(node: Node, code: string): Promise<string> {
  return printedRemedy(await untilTrouble(node, code, true), code);
}

function untilTrouble({ engine }: Node, code: string, isWanted: boolean): Promise<Observation> {
  return until(`${isWanted ? "" : "the end of "}${code}`, POLL_LIMITS, async () => {
    const seen = await engine.observe();
    const isSo =
      seen.report.state === "running" && seen.health.troubles.some((each) => each.code === code) === isWanted;
    return isSo ? seen : notYet(JSON.stringify([seen.report, seen.health.troubles]));
  });
}

test("the remedy in `ls` clears a synchronous_standby_names that an operator has set", async () => {
  await configure(db3, ["synchronous_standby_names = 'other'"]);
  psql(db3, statementsIn(await remedyOfTrouble(db3, "own-standby-names")).join(";"));
  await untilTrouble(db3, "own-standby-names", false);
  expect(await stage.sql(db3, "SHOW synchronous_standby_names")).toEqual([{ synchronous_standby_names: "" }]);
});

test("the remedies in --check and `ls` fix an expired certificate", async () => {
  const expire = () => writeOwned(join(db3.member.dataDirectory, "server.crt"), EXPIRED.cert);
  giveCertificate(db3.member, stage.account);
  await configure(db3, ["ssl = on"]);
  await untilLine(db3, "server certificate", (line) => line !== undefined);
  expire();
  await expectRemedyToWork(db3, "server certificate", "renew");
  writeOwned(join(db3.member.dataDirectory, "server.key"), EXPIRED.key);
  expire();
  reload(db3.member);
  await renewEngine(db3);
  const remedy = await remedyOfTrouble(db3, "certificate-ends");
  giveCertificate(db3.member, stage.account);
  psql(db3, statementsIn(remedy).join(";"));
  await untilTrouble(db3, "certificate-ends", false);
});

test("the expiry warning stays if the server cannot load the renewed certificate", async () => {
  const file = (name: string) => join(db3.member.dataDirectory, name);
  writeOwned(file("server.crt"), EXPIRED.cert);
  writeOwned(file("server.key"), EXPIRED.key);
  await configure(db3, ["ssl = on"]);
  await untilTrouble(db3, "certificate-ends", true);
  // The key is still the old one.
  writeOwned(file("server.crt"), STRANGER.cert);
  reload(db3.member);
  await renewEngine(db3);
  const seen = await untilTrouble(db3, "certificate-ends", true);
  expect(seen.health.troubles.find(({ code }) => code === "certificate-ends")).toMatchObject({
    detail: expect.stringContaining(
      `it has not loaded ${file("server.crt")}, and the one that it still serves has ended`,
    ),
    names: ["expired", "not-loaded"],
  });
  writeOwned(file("server.key"), STRANGER.key);
  psql(db3, statementsIn(printedRemedy(seen, "certificate-ends")).join(";"));
  await untilTrouble(db3, "certificate-ends", false);
});

test("all missing prerequisites of pg_rewind are reported at once, and their remedies fix them all", async () => {
  for (const node of [db1, db2]) rules(node, [LOCAL, STREAM]);
  const names = ["rebuild", "rewinding from db2", "rights for a rewind"];
  const before = await untilLine(db1, "rewinding from db2", (line) => line?.level === "warning");
  const lacking = before.filter((line) => line.level !== "ok" && /rewind|rebuild/.test(line.name));
  expect(lacking.map(({ name }) => name)).toEqual(names);
  for (const { remedy = "" } of lacking) await type(remedy, phrasesOn(db1));
  for (const name of names) await untilEnded(db1, name);
});

test.runIf(server.major >= 17)(
  "a replica that synchronizes slots is told to set wal_level and primary_slot_name",
  async () => {
    await configure(db2, ["sync_replication_slots = on", "wal_level = replica"], "restart");
    await expectRemedyToWork(db2, "wal_level for copying slots");
    for (const memberSlots of [true, false]) {
      change({ memberSlots });
      await configure(db2, ["primary_slot_name = ''"]);
      await expectRemedyToWork(db2, "primary_slot_name for copying slots");
      await until("the stream by the slot", async () => {
        const used = await stage.sql(
          db1,
          "SELECT FROM pg_replication_slots WHERE slot_name = 'interrex_db2' AND active",
        );
        return used.length === 1;
      });
    }
    await configure(db2, ["sync_replication_slots = off"]);
  },
);

test.runIf(server.major >= 17)(
  "a logical failover slot passes --check only once it has been synchronized to the replica",
  async () => {
    psql(db1, "SELECT pg_create_logical_replication_slot('cdc', 'pgoutput', failover => true);");
    psql(db1, "CREATE PUBLICATION changes FOR TABLE kept;");
    const name = "logical slots on db2";
    const remedy = await remedyOf(db1, name, "sync_replication_slots");
    // The settings alone copy nothing.
    await configure(db2, ["sync_replication_slots = on", "hot_standby_feedback = on"]);
    await untilLine(db1, name, (line) => line?.found.startsWith("it has no copy of cdc") === true);
    expect(remedy).toContain((await remedyOf(db2, "dbname for copying slots")).replace("in psql: ", ""));
    await configure(db2, ["sync_replication_slots = off"]);
    await type(remedy, phrasesOn(db1));
    await until("the copy", POLL_LIMITS, async () => {
      // The copy needs a consumer that continues.
      psql(db1, "INSERT INTO kept VALUES (1); SELECT pg_log_standby_snapshot();");
      psql(
        db1,
        "SELECT FROM pg_logical_slot_get_binary_changes('cdc', NULL, NULL, 'proto_version', '1', 'publication_names', 'changes');",
      );
      const line = (await check(db1)).find((each) => each.name === name);
      return line?.level === "ok" || notYet(JSON.stringify(line));
    });
    const copies = await stage.sql(db2, "SELECT slot_name FROM pg_replication_slots WHERE synced AND NOT temporary");
    expect(copies).toEqual([{ slot_name: "cdc" }]);
    await untilEnded(db2, "dbname for copying slots");
    rules(db1, [LOCAL, STREAM]);
    await expectRemedyToWork(db2, "login for copying slots", "host postgres replicator");
  },
);

/** Has db2 follow db1 again, and waits for a stream that has logged in since. */
async function untilStreamsAgain(): Promise<void> {
  await db2.engine.observe();
  mustBeOk(await db2.engine.follow(db1.engine.endpoint, STEP_MS));
  await restart(db2);
  psql(db1, "INSERT INTO kept VALUES (2);");
  await stage.untilSame(db1, db2);
}

// Spec: FOUND-10
test("a replica uses a new password from ~/.pgpass instead of the old one that the agent has saved", async () => {
  change({ passwordFile: null });
  await renewEngine(db2);
  const words = `host=127.0.0.1 port=${db1.member.port} user=replicator password=${PASSWORD}`;
  psql(db2, `ALTER SYSTEM SET primary_conninfo = '${words}';`);
  await restart(db2);
  await untilStreamsAgain();
  expect(readFileSync(join(db2.member.dataDirectory, "interrex.passwords.conf"), "utf8")).toContain(PASSWORD);
  psql(db1, "ALTER ROLE replicator PASSWORD 'changed';");
  const usual = join(home, ".pgpass");
  expect(await remedyOf(db2, "streaming from db1")).toMatch(new RegExp(`^correct the line \\S+ in ${usual}$`));
  writeOwned(usual, "*:*:*:replicator:changed\n");
  await untilEnded(db2, "streaming from db1");
  await untilStreamsAgain();
});

test("a replica without a required client certificate is told where to put one", async () => {
  const role = /CN=(.*)/.exec(new X509Certificate(GOOD.cert).subject)?.[1] ?? "";
  psql(db1, `CREATE ROLE "${role}" LOGIN REPLICATION;`);
  giveCertificate(db1.member, stage.account);
  writeOwned(join(db1.member.dataDirectory, "authority.crt"), AUTHORITY);
  await configure(db1, ["ssl = on", "ssl_ca_file = 'authority.crt'"]);
  rules(db1, [LOCAL, "hostssl replication all 127.0.0.1/32 cert"]);
  psql(db2, `ALTER SYSTEM SET primary_conninfo = 'user=''${role}''';`);
  await restart(db2);
  await untilLine(db2, "streaming from db1", (line) => /requires a valid client certificate/.test(line?.found ?? ""));
  await expectRemedyToWork(db2, "streaming from db1", "put a client certificate");
  await untilStreamsAgain();
  expect(await stage.sql(db1, "SELECT DISTINCT usename FROM pg_stat_replication")).toContainEqual({ usename: role });
});
