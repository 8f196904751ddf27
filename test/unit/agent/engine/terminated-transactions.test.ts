/** Both session blocks name the transactions that they terminate, here on a mock of the server. Spec: SWITCH-12 */
import { describe, expect, onTestFinished, test } from "vitest";
import { parseBlockResult } from "#shared/domain/session-block.ts";
import { RunningEvents } from "../../../../agent/engine/binlog/server/running-events.ts";
import { SessionBlock as BinlogBlock } from "../../../../agent/engine/binlog/server/session-block.ts";
import { SessionBlock as PostgresBlock } from "../../../../agent/engine/postgres/server/session-block.ts";

/** Maps each session to its open transaction. */
type Sessions = Map<number, string>;

/** Session 8 is busy for as long as session 7 exists. Every other session has long been idle. */
const isBusy = (sessions: Sessions, id: number) => id === 8 && sessions.has(7);

const TASK = { drainMs: 20_000, deadlineMs: 30_000, successor: "db2", stallMs: 1 };

function postgresBlock(sessions: Sessions) {
  const queryWithin = async (sql: string) => {
    if (sql.includes("AS role"))
      return [...sessions.keys()].map((pid) => ({ pid, role: "app", database: "shop", client: "web", age_ms: 2_000 }));
    const [, isDrained, due] = /CASE WHEN (true|false) OR pid = ANY \('\{(.*?)\}'/.exec(sql) ?? [];
    if (due === undefined) return [{ now: 1, has_all: true }];
    const isDue = (pid: number) => isDrained === "true" || due.split(",").includes(String(pid));
    return [...sessions].map(([pid, transaction]) => {
      const ended = isDue(pid) && sessions.delete(pid);
      return { pid, transaction, idle_ms: isBusy(sessions, pid) ? 0 : 2_000, lasts: true, ended };
    });
  };
  const connection = { queryWithin, discard: () => {} };
  return new PostgresBlock({ connection: connection as never, own: () => [], postmaster: () => 1 });
}

function binlogBlock(sessions: Sessions) {
  const query = async (sql: string) => {
    const killed = /^KILL CONNECTION (\d+)/.exec(sql)?.[1];
    if (killed !== undefined) sessions.delete(Number(killed));
    return [...sessions].map(([id, trx]) => ({
      id,
      user: "app",
      db: "shop",
      host: "web",
      age: 3,
      writes: 1,
      executes: isBusy(sessions, id) ? 1 : 0,
      slept: isBusy(sessions, id) ? 0 : 3,
      trx: sql.includes("AS trx") ? trx : null,
    }));
  };
  const connection = { query, discard: () => {} };
  const context = { replicationUser: "repl", ownSessionIds: () => [], events: new RunningEvents() };
  return new BinlogBlock({ connection: connection as never, ...context }, () => false);
}

describe.each([
  ["PostgreSQL", postgresBlock],
  ["MariaDB and MySQL", binlogBlock],
])("a switch that waits for open transactions on %s", (_, createBlock) => {
  /** Runs a first round, in which session 7 stalls, and then begins that session's next transaction. */
  async function afterStall() {
    const sessions: Sessions = new Map([[7, "41"]]);
    const block = createBlock(sessions);
    onTestFinished(() => block.abandon());
    const runRound = async (task: Partial<typeof TASK> = {}) => {
      const outcome = await block.begin({ ...TASK, ...task });
      if (!outcome.ok) throw new Error(outcome.detail);
      const { ended, stalledMs } = parseBlockResult(outcome.value ?? "");
      return { ended, hasStalled: stalledMs !== undefined, named: outcome.transactions?.oldest ?? [] };
    };
    expect(await runRound()).toEqual({ ended: 0, hasStalled: true, named: [] });
    sessions.set(7, "42");
    return { sessions, runRound };
  }

  test("terminates and reports a session that has stalled the switch once and is now idle in its next transaction", async () => {
    const { runRound } = await afterStall();
    const named = [{ session: 7, user: "app", database: "shop", client: "web", ageMs: 2_000 }];
    expect(await runRound()).toMatchObject({ ended: 1, hasStalled: false, named });
  });

  test("reports a terminated session only once, even if another session then stalls the switch", async () => {
    const { sessions, runRound } = await afterStall();
    sessions.set(8, "43");
    expect(await runRound()).toMatchObject({ ended: 1, hasStalled: true, named: [{ session: 7 }] });
    sessions.clear();
    expect(await runRound()).toEqual({ ended: 0, hasStalled: false, named: [] });
  });

  test("terminates and reports a session whose transaction is still open when the time for waiting is over", async () => {
    const { runRound } = await afterStall();
    expect(await runRound({ drainMs: 0, stallMs: 60_000 })).toMatchObject({ ended: 1, named: [{ session: 7 }] });
  });
});
