/** When the agent hints to its peers, and how soon it asks a coordinator again that does not answer. */
import { setTimeout as pause } from "node:timers/promises";
import { afterEach, describe, expect, test } from "vitest";
import { begin } from "#shared/core/member/step.ts";
import type { AgentShell } from "#shared/core/shell/shell.ts";
import { freshDurable, freshLive, UNOBSERVED_SERVER } from "#shared/core/member/state.ts";
import type { Poll, Reply, Route } from "#shared/domain/messages.ts";
import { PROTOCOL_VERSION } from "#shared/domain/version.ts";
import { readBootId, readClocks } from "../../../../agent/os/clocks.ts";
import { startShell } from "../../../../agent/member/shell.ts";
import type { PeerPort } from "../../../../agent/member/peer/port.ts";
import type { PollOutcome } from "../../../../agent/member/coordinator/failures.ts";

const DEADLINE_MS = 5_000;
const SOON = { timeout: DEADLINE_MS };
const ENDPOINT = { host: "127.0.0.1", port: 4_321 };
const CONNECTOR = { pid: 1, state: "online", created: 0, active: 0, targets: [] } as const;

const loops: AgentShell[] = [];
afterEach(() => {
  for (const loop of loops.splice(0)) loop.stop();
});

interface Run {
  loop: AgentShell;
  polls: { poll: Poll; atMs: number }[];
  nudges: () => number;
  /** What its connector was told, in order. */
  routes: Reply["routes"];
  /** Settles when so many polls have been sent. */
  sent: (count: number) => Promise<void>;
}

/** A host that carries only a connector; `answer` is the coordinator. */
function run(answer: (poll: Poll) => PollOutcome, words: Partial<PeerPort> = {}): Run {
  const polls: Run["polls"] = [];
  const routes: Run["routes"] = [];
  let nudges = 0;
  let tell = () => {};
  const durable = freshDurable({ dataservice: "alpha", host: "app1" }, "incarnation");
  const told = { bootId: readBootId(), fenceMs: 1_500, endpoint: ENDPOINT, view: UNOBSERVED_SERVER, nextPollMs: 1_000 };
  const loop = startShell(
    {
      engine: null,
      firewall: null,
      peers: {
        endpoint: ENDPOINT,
        learn: () => {},
        nudge: () => (nudges += 1),
        askPromises: () => {},
        askRoute: () => Promise.resolve(null),
        askReader: () => Promise.resolve(null),
        fetchTail: () => Promise.reject(new Error("none")),
        ...words,
      },
      guard: () => {},
      poll: (poll) => {
        polls.push({ poll, atMs: performance.now() });
        tell();
        return Promise.resolve(answer(poll));
      },
      keep: () => {},
      connectorReport: () => ({ ...CONNECTOR, targets: [] }),
      onRoutes: (learnt) => routes.push(...learnt),
      onConnectorOrders: () => {},
      onLogEvent: () => {},
      onPollOutcome: () => {},
      onKeepFailure: () => {},
      onBroken: (error) => {
        throw error;
      },
    },
    begin(durable, freshLive(told), readClocks()),
  );
  loops.push(loop);
  const sent = (count: number) =>
    new Promise<void>((resolve, reject) => {
      const timer = setTimeout(() => reject(new Error(`${polls.length} polls, not ${count}`)), DEADLINE_MS);
      tell = () => {
        if (polls.length < count) return;
        clearTimeout(timer);
        resolve();
      };
      tell();
    });
  return { loop, polls, routes, nudges: () => nudges, sent };
}

function reply({ seq }: Poll, patch: Partial<Reply> = {}): PollOutcome {
  return {
    kind: "reply",
    reply: {
      protocol: PROTOCOL_VERSION,
      answersSeq: seq,
      nonce: `nonce ${seq}`,
      version: 0,
      mac: "",
      nextPollMs: 1_000,
      policy: "automatic",
      policyVersion: 0,
      lease: null,
      leaseEnded: null,
      commands: [],
      sync: null,
      routes: [],
      call: ["db1"],
      peers: [],
      peerKey: "",
      ...patch,
    },
  };
}

const UNREACHABLE: PollOutcome = { kind: "unreachable", cause: "refused", detail: "nobody there" };

describe("an agent's request that its peers poll at once (a nudge)", () => {
  test("is sent after an unscheduled poll has reached the coordinator, but not after a scheduled poll", async () => {
    const { sent, nudges, polls } = run((poll) => reply(poll, { nextPollMs: 600 }));
    expect(nudges()).toBe(0);
    await sent(1);
    await pause(20);
    expect(nudges()).toBe(1);
    expect(polls[0]?.poll.peer).toEqual(ENDPOINT);
    await sent(2);
    await pause(20);
    expect(nudges()).toBe(1);
  });

  test("is sent when the coordinator shortens the poll interval", async () => {
    const pace = (seq: number) => (seq === 1 ? 300 : 60);
    const { sent, nudges } = run((poll) => reply(poll, { nextPollMs: pace(poll.seq) }));
    await sent(1);
    await pause(20);
    const before = nudges();
    await sent(4);
    expect(nudges()).toBe(before + 1);
  });

  test("is not sent after a poll that a peer's nudge has caused, even if the reply shortens the poll interval", async () => {
    const { loop, sent, nudges } = run((poll) => reply(poll, { nextPollMs: poll.seq === 1 ? 1_000 : 60 }));
    await sent(1);
    await pause(20);
    const before = nudges();
    loop.pollForPeer();
    await sent(2);
    await pause(20);
    expect(nudges()).toBe(before);
  });
});

describe("a coordinator that does not answer is polled again", () => {
  test("quickly while the connector has a valid route proof, and slowly once the proof has expired", async () => {
    const target = { member: "db1", host: "127.0.0.1", port: 5_432 };
    const validMs = 2_000;
    const routes: Reply["routes"] = [{ service: "read-write", epoch: 1, target, hold: false, validMs }];
    const { sent, polls } = run((poll) => (poll.seq === 1 ? reply(poll, { routes, nextPollMs: 100 }) : UNREACHABLE));
    await sent(5);
    await pause(validMs + 2_500);
    const gaps = polls.slice(1).map(({ atMs }, index) => ({ atMs, ms: atMs - (polls[index]?.atMs ?? 0) }));
    const endMs = (polls[0]?.atMs ?? 0) + validMs;
    const soon = gaps.filter(({ atMs }) => atMs < endMs).map(({ ms }) => ms);
    const slow = gaps.filter(({ atMs, ms }) => atMs - ms >= endMs).map(({ ms }) => ms);
    // The median: a busy machine is late now and then.
    expect(soon.toSorted((a, b) => a - b)[soon.length >> 1]).toBeLessThan(500);
    expect(slow.length).toBeGreaterThan(0);
    expect(Math.min(...slow)).toBeGreaterThan(900);
  });

  test("only after about a second if the connector has no route proof", async () => {
    const { sent, polls } = run(() => UNREACHABLE);
    await sent(2);
    expect((polls[1]?.atMs ?? 0) - (polls[0]?.atMs ?? 0)).toBeGreaterThan(900);
  });
});

// Spec: DOOR-6
test("if the coordinator's reply has no route for writers, the route is fetched from the primary's agent", async () => {
  const target = { member: "db1", host: "127.0.0.1", port: 5_432 };
  const writers = { service: "read-write", epoch: 2, target, hold: false, validMs: 400 } as const;
  const { routes } = run((poll) => reply(poll, { routes: poll.seq === 1 ? [writers] : [], nextPollMs: 50 }), {
    askRoute: () => Promise.resolve(writers),
  });
  await expect.poll(() => routes, SOON).toContainEqual({ ...writers, heardMsAgo: 0 });
});

// Spec: DOOR-6
test("the hold of a switch outlasts a few failed polls, and the primary's agent ends it only if the coordinator stays away", async () => {
  const target = { member: "db1", host: "127.0.0.1", port: 5_432 };
  const held = { service: "read-write", epoch: 2, target, hold: true, validMs: 12_000 } as const;
  const askedMs: number[] = [];
  const { routes, polls } = run(
    (poll) => (poll.seq === 1 ? reply(poll, { routes: [held], nextPollMs: 50 }) : UNREACHABLE),
    {
      askRoute: () => {
        askedMs.push(performance.now());
        return Promise.resolve({ ...held, hold: false });
      },
    },
  );
  await expect.poll(() => routes.at(-1), { timeout: 20_000 }).toMatchObject({ hold: false });
  expect(askedMs[0]! - polls[0]!.atMs).toBeGreaterThan(2_500);
});

// Spec: READ-2
describe("while the coordinator is down, an agent whose connector has a port for readers", () => {
  const at = (member: string) => ({ member, host: "127.0.0.1", port: 5_432 });
  const writers = { service: "read-write", epoch: 2, target: at("db1"), hold: false, validMs: 400 } as const;
  const readers: Route = {
    service: "read-only",
    epoch: 2,
    targets: [at("db2"), at("db3")],
    maxLatencyMs: 700,
    validMs: 300,
  };
  /** Answers the first poll with both routes, and no other. */
  const once = (poll: Poll) =>
    poll.seq === 1 ? reply(poll, { routes: [writers, readers], nextPollMs: 50 }) : UNREACHABLE;

  test("asks the last known replicas directly whether they may serve reads, as long as the primary's agent confirms the epoch", async () => {
    const asked: unknown[] = [];
    const { routes } = run(once, {
      askRoute: () => Promise.resolve(writers),
      askReader: (member, question) => {
        asked.push([member, question]);
        return Promise.resolve(member === "db2" ? at("db2") : null);
      },
    });
    // The one that said no is asked again.
    await expect.poll(() => asked.length, SOON).toBeGreaterThan(2);
    const told = routes.filter(({ service }) => service === "read-only").slice(1);
    // It keeps its readers for as long as a list holds.
    expect(told[0]).toEqual(readers);
    await expect.poll(() => routes, SOON).toContainEqual({ ...readers, targets: [at("db2")] });
    const question = { primary: "db1", epoch: 2, maxLatencyMs: 700 };
    expect(asked.slice(0, 2)).toEqual([
      ["db2", question],
      ["db3", question],
    ]);
  });

  test("removes a replica from the readers' list as soon as that replica becomes the primary", async () => {
    const promoted = { ...writers, epoch: 3, target: at("db2") };
    const { routes } = run((poll) =>
      poll.seq === 1 ? once(poll) : reply(poll, { routes: [promoted], nextPollMs: 50 }),
    );
    const next = () => routes.filter(({ service }) => service === "read-only")[1];
    await expect.poll(next, SOON).toMatchObject({ targets: [at("db3")] });
  });

  test("does not renew the readers' replica list unless a primary confirms the epoch, and omits a replica that answers under a wrong name", async () => {
    const alone = run(once, { askReader: (member) => Promise.resolve(at(member)) });
    const lateMs = performance.now() + readers.validMs;
    // The second poll after the list has run out: what followed the first one is over then.
    await expect.poll(() => alone.polls.filter(({ atMs }) => atMs > lateMs).length, SOON).toBeGreaterThan(1);
    expect(alone.routes).toEqual([writers, readers]);
    const misled = run(once, {
      askRoute: () => Promise.resolve(writers),
      askReader: () => Promise.resolve(at("db9")),
    });
    await expect.poll(() => misled.routes, SOON).toContainEqual({ ...readers, targets: [] });
    expect(JSON.stringify(misled.routes)).not.toContain("db9");
  });
});
