/**
 * Switches in a row on the same servers, for clients of a connector with `keep_sessions`: see `--help`. Each switch is asked for as soon as
 * the one before has ended.
 */
import { appendFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as pause } from "node:timers/promises";
import { parseArgs } from "node:util";
import { DATASERVICE, type RealCluster, type StartServers } from "../harness/cluster.ts";
import { type Database, POSTGRES, type SqlSession, withClient } from "../harness/database.ts";
import { median } from "../harness/figures.ts";
import { optionFileOf } from "../harness/mariadb.ts";
import { MYSQL } from "../harness/mysql.ts";
import { untilSwitched } from "../harness/scenarios/switch.ts";
import { startReadOnly } from "../harness/server.ts";
import { Stage } from "../harness/stage.ts";
import { buildAgent } from "./build-agent.ts";
import { databaseNamed, wholeNumber } from "./options.ts";

const BUSY_CLIENTS = 4;
const WRITE_EVERY_MS = 10;
/** Room for the busy clients and the agents. */
const OTHER_SESSIONS = 100;
const STEP_MS = 60_000;

const HELP = `Usage: node scripts/run.mjs bench/switches.ts [OPTIONS]

How long does a busy client pause in a switch, beside so many idle sessions that are kept too? And is any switch undone, or
any session cut? ${BUSY_CLIENTS} clients write every ${WRITE_EVERY_MS} ms. The pause of a switch is the longest that one of them waits for an answer.

  --engine NAME     postgres (default), mariadb or mysql
  --sessions LIST   how many idle sessions there are, in one series after the other (default 50,1000)
  --runs N          so many switches in each series (default 20)
  --sync            with synchronous durability
  --restart-every N restart the target of every Nth switch, right before it
  --help            this text
`;

class BusyClient {
  readonly #session: SqlSession;
  readonly #loop: Promise<void>;
  #longestMs = 0;
  #isStopping = false;
  #answered: () => void = () => {};

  constructor(session: SqlSession, sql: string) {
    this.#session = session;
    this.#loop = this.#write(sql);
    // `longestWaitMs` reports it.
    this.#loop.catch(() => {});
  }

  /** Since the last call, and until the next answer. Rejects if the client has got an error. */
  async longestWaitMs(): Promise<number> {
    await Promise.race([new Promise<void>((resolve) => void (this.#answered = resolve)), this.#loop]);
    const longestMs = this.#longestMs;
    this.#longestMs = 0;
    return longestMs;
  }

  async stop(): Promise<void> {
    this.#isStopping = true;
    await this.#loop.finally(() => this.#session.cut("over"));
  }

  async #write(sql: string): Promise<void> {
    for (let n = 0; !this.#isStopping; n += 1) {
      const sentMs = performance.now();
      await this.#session.client.query(sql, [n]);
      this.#longestMs = Math.max(this.#longestMs, performance.now() - sentMs);
      this.#answered();
      await pause(WRITE_EVERY_MS);
    }
  }
}

async function connect({ database, connectorPort }: RealCluster): Promise<SqlSession> {
  const session = database.open(connectorPort);
  await session.client.connect();
  await session.client.query(database === POSTGRES ? "SET statement_timeout = 60000" : "SET time_zone = '+01:00'");
  return session;
}

/** Resolves with the seconds that it took; null if it was undone. */
async function switchOver(cluster: RealCluster, restartsTarget: boolean): Promise<number | null> {
  const { primary } = await cluster.untilOnline();
  const members = cluster.servers.map(({ member }) => member);
  const to = members[(members.indexOf(primary ?? "") + 1) % members.length] ?? "";
  if (restartsTarget) {
    const { status, stderr } = await cluster.rex(["datasource", to, "restart", "--yes"]);
    if (status !== 0) throw new Error(`the restart of ${to} failed: ${stderr}`);
  }
  const beganMs = performance.now();
  const { op } = await cluster.client.command(DATASERVICE, { command: "switch", to });
  return untilSwitched(cluster, op).then(
    () => (performance.now() - beganMs) / 1_000,
    (error: Error) => (console.error(error.message), null),
  );
}

async function measure(cluster: RealCluster, sessions: number): Promise<string> {
  const clients: BusyClient[] = [];
  const idle: SqlSession[] = [];
  while (clients.length < BUSY_CLIENTS)
    clients.push(new BusyClient(await connect(cluster), cluster.database.sql.direct));
  while (idle.length < sessions) idle.push(await connect(cluster));
  const longestWaitMs = async () => Math.max(...(await Promise.all(clients.map((each) => each.longestWaitMs()))));
  const [pauses, seconds]: [number[], number[]] = [[], []];
  for (let run = 0; run < runs; run += 1) {
    await longestWaitMs();
    const tookS = await switchOver(cluster, restartEvery > 0 && run % restartEvery === 0);
    const pauseS = (await longestWaitMs()) / 1_000;
    console.error(`${sessions} sessions, switch ${run + 1} of ${runs}: a pause of ${pauseS.toFixed(2)} s`);
    if (tookS === null) continue;
    pauses.push(pauseS);
    seconds.push(tookS);
  }
  const answers = await Promise.allSettled(idle.map(({ client }) => client.query("SELECT 1")));
  await Promise.all(clients.map((each) => each.stop()));
  for (const session of idle) session.cut("over");
  const cut = answers.filter(({ status }) => status === "rejected").length;
  const times = [median(pauses), Math.max(...pauses), median(seconds)].map((each) => `${each.toFixed(2)} s`);
  return `| ${[sessions, runs, ...times, runs - pauses.length, cut].join(" | ")} |`;
}

function withRoomFor(sessions: number, database: Database): StartServers {
  return (members, pristine) => {
    for (const member of members) {
      const file = database === POSTGRES ? join(member.dataDirectory, "postgresql.conf") : optionFileOf(member);
      appendFileSync(file, `max_connections = ${sessions + OTHER_SESSIONS}\n`);
      // A session's state is read from there.
      if (database === MYSQL) appendFileSync(file, "performance-schema = 1\n");
    }
    return startReadOnly(members, pristine);
  };
}

const { values } = parseArgs({
  options: {
    engine: { type: "string", default: "postgres" },
    sessions: { type: "string", default: "50,1000" },
    runs: { type: "string", default: "20" },
    sync: { type: "boolean", default: false },
    "restart-every": { type: "string", default: "0" },
    help: { type: "boolean", default: false },
  },
});
if (values.help) {
  process.stdout.write(HELP);
  process.exit(0);
}
const database = databaseNamed(values.engine);
const crowds = values.sessions.split(",").map((text) => wholeNumber("sessions", text, 0));
const [runs, restartEvery] = [
  wholeNumber("runs", values.runs),
  wholeNumber("restart-every", values["restart-every"], 0),
];
buildAgent();
const stage = await Stage.open(console.error, database);
for (const name of ["SIGINT", "SIGTERM"] as const)
  process.once(name, () => void stage.end().then(() => process.exit(1)));
try {
  // The clients' account has no password.
  const passwordFile = join(stage.tempdir, "passwords");
  writeFileSync(passwordFile, "*:*:*:*:\n", { mode: 0o600 });
  const cluster = await stage.cluster({
    create: { durability: values.sync ? "sync" : "async" },
    startServers: withRoomFor(Math.max(...crowds), database),
    connector: { keep_sessions: "true", password_file: JSON.stringify(passwordFile) },
  });
  await cluster.untilOnline();
  const where = { port: cluster.connectorPort, deadlineMs: STEP_MS };
  await withClient(database, where, (client) => client.query(database.sql.createDirect));
  const head = [
    "idle sessions",
    "switches",
    "pause: median",
    "longest",
    "the command: median",
    "undone",
    "sessions cut",
  ];
  const rows = [head, head.map(() => "---")].map((cells) => `| ${cells.join(" | ")} |`);
  for (const sessions of crowds) rows.push(await measure(cluster, sessions));
  console.log(rows.join("\n"));
} finally {
  await stage.end();
}
