/** Which replicas replay what the primary writes: who is slow, who is broken, and how old the data is that is read there. */
import { describe, expect, test } from "vitest";
import { dataAgeMs } from "#shared/core/cluster/members/replication.ts";
import { UNKNOWN_HEALTH } from "#shared/domain/messages.ts";
import { MEDIUM_SETTINGS } from "#shared/domain/timing.ts";
import {
  ask,
  endedPatch,
  IN_RECOVERY,
  pass,
  poll,
  REPLICAS,
  runningCluster,
  setDurable,
  STOPPED,
  streamingPatch,
  WRITABLE,
  type Cluster,
  type PollPatch,
} from "./builders.ts";
import { listen, reasonsOf } from "./listening.ts";
import { restartCoordinator } from "./living.ts";
import { at, begins, stuckAt, Writing } from "./writing.ts";

const { silentMs, pollMs } = MEDIUM_SETTINGS;
const SECONDS_SILENT = silentMs / 1_000;

/** What an agent says whose server lets others in, and not it. */
const REFUSED: PollPatch = {
  server: {
    report: { state: "unresponsive" },
    health: { ...UNKNOWN_HEALTH, troubles: [{ code: "login-refused", detail: "" }] },
  },
};

// Spec: STATE-3
describe("a replica is FAILED(not-replicating)", () => {
  test("if its stream is connected but delivers nothing while the primary writes", () => {
    const writing = new Writing();
    writing.seconds(3);
    const stuck = stuckAt(writing.ago(0));
    writing.seconds(SECONDS_SILENT - 1, () => ({ db3: stuck }));
    expect(writing.stateOf("db3")).toBe("online(none)");
    writing.seconds(2, () => ({ db3: stuck }));
    expect(writing.stateOf("db3")).toBe("failed(not-replicating)");
    expect(writing.readers()).toEqual(["db2", "db4"]);
    expect(["db2", "db4"].map((name) => writing.stateOf(name))).toEqual(["online(none)", "online(none)"]);
  });

  test.each([
    ["but not while it receives a large transaction", (second: number) => second, "online(none)"],
    ["when a large transaction breaks off again and again", (second: number) => second % 3, "failed(not-replicating)"],
  ])("%s", (_, offsetAt, state) => {
    const writing = new Writing();
    writing.seconds(3);
    const { server } = stuckAt(writing.ago(0));
    for (let second = 0; second < 2 * SECONDS_SILENT; second += 1) {
      const health = { ...UNKNOWN_HEALTH, streamOffset: offsetAt(second) };
      writing.seconds(1, () => ({ db3: { server: { ...server, health } } }));
    }
    expect(writing.stateOf("db3")).toBe(state);
  });

  test("when its stream has ended, also while the primary writes nothing", () => {
    const writing = new Writing();
    writing.seconds(30, () => ({}), 0);
    writing.seconds(SECONDS_SILENT, () => ({ db3: endedPatch("db1") }), 0);
    expect(writing.stateOf("db3")).toBe("online(none)");
    writing.seconds(1, () => ({ db3: endedPatch("db1") }), 0);
    expect(writing.stateOf("db3")).toBe("failed(not-replicating)");
  });

  test.each([
    ["writes", 0x1000],
    ["writes nothing", 0],
  ])("if its stream has ended, even if the primary's agent repeatedly goes silent (the primary %s)", (_, writes) => {
    const writing = new Writing();
    const lsn = writing.ago(0);
    const stuck = stuckAt(lsn, endedPatch("db1"));
    for (const expected of ["online(none)", "failed(not-replicating)"]) {
      writing.seconds(SECONDS_SILENT / 2, () => ({ db3: stuck }), writes);
      writing.seconds(SECONDS_SILENT / 2, () => ({ db1: null, db3: stuck }), writes);
      expect(writing.stateOf("db3")).toBe(expected);
    }
  });

  test.each([
    ["writes", 0x1000],
    ["writes nothing", 0],
  ])(
    "if its stream has ended, even while the primary's server refuses its own agent's login (the primary %s)",
    (_, writes) => {
      const writing = new Writing();
      writing.seconds(3, () => ({ db1: REFUSED }), writes);
      const stuck = stuckAt(writing.ago(0), endedPatch("db1"));
      const says = () => ({ db1: REFUSED, db3: stuck });
      restartCoordinator(writing.cluster);
      writing.seconds(SECONDS_SILENT, says, writes);
      expect(writing.stateOf("db3")).toBe("online(none)");
      writing.seconds(2, says, writes);
      expect(writing.stateOf("db3")).toBe("failed(not-replicating)");
      writing.seconds(1, () => ({ db1: REFUSED, db3: streamingPatch("db1") }));
      expect(["db2", "db3"].map((name) => writing.stateOf(name))).toEqual(["online(none)", "online(none)"]);
    },
  );

  test("until it applies log again, even if its stream reconnects for a moment between errors", () => {
    const writing = new Writing();
    writing.seconds(3);
    const lsn = writing.ago(0);
    const ended = stuckAt(lsn, endedPatch("db1"));
    writing.seconds(SECONDS_SILENT + 2, () => ({ db3: ended }));
    for (let turn = 0; turn < 5; turn += 1) {
      writing.second({ db3: stuckAt(lsn, streamingPatch("db1")) });
      expect(writing.stateOf("db3")).toBe("failed(not-replicating)");
      writing.seconds(4, () => ({ db3: ended }));
    }
    writing.second({ db3: at(lsn + 0x800, lsn + 0x800, streamingPatch("db1")) });
    expect(writing.stateOf("db3")).toBe("online(none)");
  });

  test("under the policy MANUAL if its stream has ended, and stays FAILED even after the stream is back", () => {
    const writing = new Writing();
    ask(writing.cluster, { kind: "set-policy", policy: "manual" });
    writing.seconds(SECONDS_SILENT + 2, () => ({ db3: endedPatch("db1") }));
    writing.seconds(3, () => ({ db3: streamingPatch("db1") }));
    expect(writing.stateOf("db3")).toBe("failed(not-replicating)");
  });
});

describe("a slow replica stays ONLINE", () => {
  test.each([
    ["if it receives log but applies none, as when paused or blocked by a query", 0, null],
    ["if it applies with a delay", 0, 20],
    ["if it is behind but makes progress", 25, 25],
  ])("%s", (_, receivedAgo, appliedAgo) => {
    const writing = new Writing();
    writing.seconds(40);
    const paused = writing.ago(0);
    const slow = () => ({
      db3: at(writing.ago(receivedAgo - 1), appliedAgo === null ? paused : writing.ago(appliedAgo - 1)),
    });
    writing.seconds(3 * SECONDS_SILENT, slow);
    expect(writing.stateOf("db3")).toBe("online(none)");
  });

  test("if it has no stream and restores log from an archive", () => {
    const writing = new Writing();
    let lsn = writing.ago(0);
    // A segment comes now and then.
    for (let turn = 0; turn < 2 * SECONDS_SILENT; turn += 1) {
      lsn += 0x1000;
      writing.seconds(2, () => ({ db3: stuckAt(lsn, endedPatch("db1")), db1: begins(writing.ago(5)) }));
    }
    expect(writing.stateOf("db3")).toBe("online(none)");
  });
});

describe("a replica is not marked as not replicating", () => {
  // Spec: STATE-3
  test("while the primary is silent, or the primary's server does not answer its own agent", () => {
    for (const says of [null, { server: { report: { state: "unresponsive" } } } as const]) {
      const writing = new Writing();
      ask(writing.cluster, { kind: "set-policy", policy: "manual" });
      writing.seconds(SECONDS_SILENT + 3, () => ({
        db1: says,
        ...Object.fromEntries(REPLICAS.map((name) => [name, endedPatch("db1")])),
      }));
      expect(REPLICAS.map((name) => writing.stateOf(name))).toEqual(REPLICAS.map(() => "online(none)"));
    }
  });

  test("until a full timeout has passed, not counting the time in which the primary's server was unresponsive", () => {
    const writing = new Writing();
    const stuck = stuckAt(writing.ago(0), streamingPatch("db1"));
    writing.seconds(3, () => ({ db3: stuck }));
    writing.seconds(SECONDS_SILENT, () => ({ db1: { server: { report: { state: "unresponsive" } } }, db3: stuck }));
    writing.seconds(SECONDS_SILENT - 4, () => ({ db1: { server: { report: WRITABLE } }, db3: stuck }));
    expect(writing.stateOf("db3")).toBe("online(none)");
    writing.seconds(2, () => ({ db3: stuck }));
    expect(writing.stateOf("db3")).toBe("failed(not-replicating)");
  });

  test("by a restarted coordinator before a full timeout has passed", () => {
    const writing = new Writing();
    const stuck = stuckAt(writing.ago(0), endedPatch("db1"));
    writing.seconds(SECONDS_SILENT - 3, () => ({ db3: stuck }));
    restartCoordinator(writing.cluster);
    writing.seconds(SECONDS_SILENT, () => ({ db3: stuck }));
    expect(writing.stateOf("db3")).toBe("online(none)");
    writing.seconds(2, () => ({ db3: stuck }));
    expect(writing.stateOf("db3")).toBe("failed(not-replicating)");
  });

  test("in MAINTENANCE, but it gets no readers", () => {
    const writing = new Writing();
    ask(writing.cluster, { kind: "set-policy", policy: "maintenance" });
    writing.seconds(SECONDS_SILENT + 3, () => ({ db3: endedPatch("db1") }));
    expect(writing.stateOf("db3")).toBe("online(none)");
    expect(writing.readers()).toEqual(["db2", "db4"]);
  });

  test("right after an operator has run `welcome` for it", () => {
    const writing = new Writing();
    ask(writing.cluster, { kind: "set-policy", policy: "manual" });
    const stuck = stuckAt(writing.ago(0), endedPatch("db1"));
    ask(writing.cluster, { kind: "datasource-shun", member: "db3" });
    writing.seconds(60, () => ({ db3: stuck }));
    ask(writing.cluster, { kind: "datasource-welcome", member: "db3" });
    writing.seconds(3, () => ({ db3: stuck }));
    expect(writing.stateOf("db3")).toBe("offline(none)");
  });
});

describe("a replica that needs log which the primary has removed", () => {
  const gone = (writing: Writing, lsn: number, { server }: PollPatch = endedPatch("db1")) => {
    const stuck = stuckAt(lsn, { server: { report: IN_RECOVERY, ...server } });
    return () => ({ db1: begins(writing.ago(2)), db3: stuck });
  };

  // Spec: STATE-3
  test("is FAILED(log-removed) within seconds, and stays FAILED while its stream keeps reconnecting", () => {
    const writing = new Writing();
    const told = listen(writing.cluster);
    const lsn = writing.ago(0);
    writing.seconds(5, () => ({ db3: stuckAt(lsn, { server: { report: STOPPED } }) }));
    writing.seconds(5, gone(writing, lsn));
    expect(writing.stateOf("db3")).toBe("failed(log-removed)");
    for (let turn = 0; turn < 5; turn += 1) {
      writing.seconds(1, gone(writing, lsn, streamingPatch("db1")));
      writing.seconds(4, gone(writing, lsn));
    }
    expect(writing.stateOf("db3")).toBe("failed(log-removed)");
    expect(reasonsOf(told, "datasource-changed").map(({ reason }) => reason.kind)).toEqual([
      "dataserver-stopped",
      "log-removed",
    ]);
  });

  test("is FAILED(not-replicating), not FAILED(log-removed), if the primary's agent is too old to report where its log begins", () => {
    const writing = new Writing();
    const stuck = stuckAt(writing.ago(0), endedPatch("db1"));
    writing.seconds(5, () => ({ db3: stuck }));
    expect(writing.stateOf("db3")).toBe("online(none)");
    writing.seconds(SECONDS_SILENT, () => ({ db3: stuck }));
    expect(writing.stateOf("db3")).toBe("failed(not-replicating)");
  });
});

describe("the age of a replica's data", () => {
  // Spec: READ-1
  test("is 0 while no log is known to be missing, whatever its host's clock says", () => {
    const writing = new Writing();
    writing.seconds(20, () => ({ db3: { server: { latencyMs: 5_000_000 } } }));
    expect(dataAgeMs(writing.state, "db3")).toBe(0);
    expect(writing.readers()).toContain("db3");
  });

  // Spec: READ-1
  test.each([10, 100, 1_000])("is about %i s if it is that far behind", (seconds) => {
    const writing = new Writing();
    writing.seconds(3 * seconds, () => ({ db3: at(writing.ago(-1), writing.ago(seconds - 1)) }));
    const ages = Array.from({ length: seconds }, () => {
      writing.second({ db3: at(writing.ago(-1), writing.ago(seconds - 1)) });
      return (dataAgeMs(writing.state, "db3") ?? 0) / 1_000;
    });
    expect(Math.min(...ages)).toBeGreaterThanOrEqual(seconds * 0.8 - 1);
    expect(Math.max(...ages)).toBeLessThanOrEqual(seconds);
  });

  test("grows while its replay is paused, until it gets no more readers", () => {
    const writing = new Writing();
    setDurable(writing.cluster, { settings: { ...MEDIUM_SETTINGS, maxLatencyMs: 60_000 } });
    writing.seconds(5);
    const paused = writing.ago(0);
    writing.seconds(60, () => ({ db3: at(writing.ago(-1), paused) }));
    expect(writing.readers()).toContain("db3");
    writing.seconds(2, () => ({ db3: at(writing.ago(-1), paused) }));
    expect(writing.readers()).toEqual(["db2", "db4"]);
    expect(writing.stateOf("db3")).toBe("online(none)");
    writing.second();
    expect(writing.readers()).toContain("db3");
  });

  test("keeps growing while the primary's server does not answer its own agent, because clients may still be writing", () => {
    const writing = new Writing();
    writing.seconds(3);
    const stuck = stuckAt(writing.ago(0), { server: { latencyMs: 0 } });
    writing.seconds(2, () => ({ db3: stuck }));
    const refused = { server: { report: { state: "unresponsive" } } } as const;
    writing.seconds(8, () => ({ db1: refused, db3: stuck }));
    expect(dataAgeMs(writing.state, "db3")).toBeGreaterThanOrEqual(8_000);
  });

  test("grows while its host is silent", () => {
    const writing = new Writing();
    writing.seconds(3);
    writing.seconds(6, () => ({ db3: null }));
    expect(dataAgeMs(writing.state, "db3")).toBeGreaterThanOrEqual(6_000);
    expect(dataAgeMs(writing.state, "db2")).toBe(0);
  });

  test("is the lag that the replica's agent reports, if the primary's position was unknown for a while", () => {
    const writing = new Writing();
    writing.seconds(3);
    const lsn = writing.ago(0);
    const stuck = (second: number) => stuckAt(lsn, { server: { latencyMs: second * 1_000 } });
    const refused = { server: { report: { state: "unresponsive" } } } as const;
    for (let second = 1; second < 8; second += 1) writing.second({ db1: refused, db3: stuck(second) });
    writing.second({ db3: stuck(8) });
    expect(dataAgeMs(writing.state, "db3")).toBe(8_000);
  });

  test("is taken from the replica's last reported lag after a period in which the primary's agent could not log in to its server", () => {
    const writing = new Writing();
    writing.seconds(3);
    const paused = writing.ago(0);
    for (let second = 1; second <= 8; second += 1)
      writing.second({ db1: REFUSED, db3: at(writing.ago(-1), paused, { server: { latencyMs: second * 1_000 } }) });
    writing.second({ db1: { server: { report: WRITABLE } }, db3: null });
    expect(dataAgeMs(writing.state, "db3")).toBe(8_000);
  });

  test("is the lag that the replica's agent reports, if the coordinator has not seen the replica caught up since restarting", () => {
    const writing = new Writing();
    writing.seconds(20);
    restartCoordinator(writing.cluster);
    writing.seconds(3, () => ({ db3: at(writing.ago(9), writing.ago(9), { server: { latencyMs: 10_000 } }) }));
    expect(dataAgeMs(writing.state, "db3")).toBe(10_000);
  });

  test("ignores a bare page header or a partial record at the end of the primary's log", () => {
    const cluster: Cluster = runningCluster();
    for (const primary of [0x4000028, 0x4002000]) {
      for (let second = 0; second < 2 * SECONDS_SILENT; second += 1) {
        pass(cluster, pollMs);
        poll(cluster, "db1", at(primary));
        // Of the piece it has received all, and applied what comes before.
        for (const name of REPLICAS) poll(cluster, name, at(primary - (primary % 0x400), primary - (primary % 0x400)));
      }
      expect(cluster.state.durable.members["db3"]).toMatchObject({ state: "online" });
      expect(dataAgeMs(cluster.state, "db3")).toBe(0);
    }
  });
});
