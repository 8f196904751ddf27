/**
 * Measures what the connector's snapshots cost a client: how long a request waits that arrives just after a snapshot has
 * begun, and how long it takes until a large pool is covered.
 */
import { POSTGRES } from "../../support/harness/database.ts";
import { median } from "../../support/harness/figures.ts";
import { MARIADB } from "../../support/harness/mariadb.ts";
import { MYSQL } from "../../support/harness/mysql.ts";
import { Stage } from "../../support/harness/stage.ts";
import { until } from "../../support/harness/until.ts";
import type { Run, Subject } from "./history.ts";
import { SUBJECTS } from "./subjects.ts";

const RUNS = 11;
const POOL = 500;

interface Engine {
  account: unknown[];
  /** Changes the session's state, so that a snapshot is due. */
  change: unknown;
  /** The steps before the first snapshot, by the name of the case. */
  cases: Record<string, unknown[]>;
}

const times = <T>(count: number, make: (index: number) => T): T[] => Array.from({ length: count }, (_, at) => make(at));

const prepare = (path: string) => ({
  before: "create table own.t (n int); create table tenant.t (n int)",
  login: { search_path: path },
  send: times(1_000, (index) => ({ parse: `select n from t limit ${index}`, as: `p${index}` })),
});
const ON_POSTGRES: Engine = {
  account: [],
  change: { send: ["set work_mem = '5MB'"] },
  cases: {
    "an ordinary session": [],
    "1,000 prepared statements": [prepare("own")],
    "the same, with their table locked": [prepare("own"), { other: "begin; lock own.t", undo: "commit" }],
    "the same, with their table's name in two schemas": [prepare("own,tenant")],
  },
};
const STATEMENTS = { all: times(1_000, (slot) => ({ prepare: `select n from t limit ${slot}`, slot })) };
const ON_MYSQL: Engine = {
  account: [{ account: "plain" }],
  change: "set @a = 1",
  cases: {
    "an ordinary session": [],
    "1,000 prepared statements": [STATEMENTS],
    "the same, with their table locked": [STATEMENTS, { observe: "lock tables app.t write" }],
    "900 user variables": [`set ${times(900, (index) => `@v${index} = 1`).join()}`],
  },
};

async function measureWait(subject: Subject, { account, change }: Engine, steps: unknown[]): Promise<number> {
  const { rig } = subject;
  const session = await subject.open(rig.port, [...account, ...steps]);
  for (const step of [...steps, change]) await session.take(step);
  const waited = Promise.withResolvers<number>();
  rig.onSnapshot = () => {
    rig.onSnapshot = () => {};
    const sinceMs = performance.now();
    setImmediate(() => void session.take(change).then(() => waited.resolve(performance.now() - sinceMs)));
  };
  await rig.takeSnapshots();
  const ms = await waited.promise;
  await session.end();
  await rig.untilEmpty();
  return ms;
}

/** The connector's own clock and budget apply here. */
async function measureCover(subject: Subject, { account }: Engine): Promise<number> {
  const rig = await subject.rig.startAnother();
  const sessions: Run<unknown>[] = [];
  while (sessions.length < POOL) sessions.push(await subject.open(rig.port, account));
  const sinceMs = performance.now();
  await until("every session has a snapshot", { deadlineMs: 600_000, everyMs: 100 }, () => rig.expectsSurvival);
  const ms = performance.now() - sinceMs;
  for (const session of sessions) await session.end();
  await rig.close();
  return ms;
}

for (const database of [POSTGRES, MARIADB, MYSQL]) {
  const stage = await Stage.open(console.error, database);
  try {
    const subject = await SUBJECTS[database.engine](stage);
    const engine = database === POSTGRES ? ON_POSTGRES : ON_MYSQL;
    for (const [name, steps] of Object.entries(engine.cases)) {
      const waits: number[] = [];
      while (waits.length < RUNS) waits.push(await measureWait(subject, engine, steps));
      const figures = `median ${median(waits).toFixed(0)} ms, at most ${Math.max(...waits).toFixed(0)} ms`;
      console.log(`${database.title}, ${name}: ${figures}`);
    }
    const seconds = (await measureCover(subject, engine)) / 1_000;
    console.log(`${database.title}: ${POOL} idle sessions are covered after ${seconds.toFixed(1)} s`);
    await subject.close();
  } finally {
    await stage.end();
  }
}
