/** The order in which an agent does things, whatever its machine decides: the machine here says what each test wants it to. */
import { describe, expect, test } from "vitest";
import type { MemberEffect, MemberEvent, MemberState, MemberStep, Task } from "#shared/core/member/state.ts";
import type { TaskOutcome } from "#shared/core/shell/ports.ts";
import { AgentShell } from "#shared/core/shell/shell.ts";
import type { Reply } from "#shared/domain/messages.ts";
import { clocksAt, IN_RECOVERY } from "./builders.ts";
import { closedDurable, liveOf, memberPhases, viewOf } from "./member-events.ts";

const SEEN = { epoch: 2, op: 5 };
const FREEZE: Task = { id: 7, kind: "freeze", deadlineMs: 1_000 };
const PROMOTE: Task = { id: 7, kind: "promote", timeline: 4, needsFirewall: true, deadlineMs: 1_000 };
const OK: TaskOutcome = { ok: true };
/** All of a reply that is not the machine's alone. */
const REPLY = { nextPollMs: 1_000, call: [] as string[] } as Reply;

/** What the machine makes of an event; `isKept` has the durable state change. */
interface Made {
  effects?: MemberEffect[];
  isKept?: boolean;
  fsync?: boolean;
  phase?: MemberState["phase"];
}

/** A host on which nothing happens by itself. */
class Host {
  /** What was asked of it, in order. */
  readonly told: string[] = [];
  readonly timers: { ms: number; ring: () => void }[] = [];
  readonly observations: (() => void)[] = [];
  readonly firewalls: ((outcome: TaskOutcome) => void)[] = [];
  readonly tasks: { mayOpen: (answer: (may: TaskOutcome) => void) => void; end: (outcome: TaskOutcome) => void }[] = [];
  readonly polls: ((reply: Reply | null) => void)[] = [];
  readonly late: ((reply: Reply) => void)[] = [];
  nowMs = 0;
  hasRoom = true;
  /** When the machine wants to look at the time next. */
  deadlineMs: number | null = null;
  readonly shell: AgentShell;

  constructor(make: (event: MemberEvent) => Made, first?: MemberState) {
    const durable = closedDurable(SEEN);
    const state: MemberState = first ?? {
      durable,
      phase: { kind: "closed", running: null, queued: null },
      live: liveOf(IN_RECOVERY),
    };
    const step = (before: MemberState, event: MemberEvent): MemberStep => {
      const { effects = [], isKept = false, fsync = true, phase = before.phase } = make(event);
      this.told.push(event.kind);
      return {
        state: { ...before, phase, durable: isKept ? { ...durable } : before.durable },
        fsync,
        effects,
        events: [],
      };
    };
    this.shell = new AgentShell(
      {
        machine: { step, nextDeadlineMs: () => this.deadlineMs },
        clocks: () => clocksAt(this.nowMs),
        after: (ms, ring) => {
          const timer = { ms, ring };
          this.timers.push(timer);
          return () => void this.timers.splice(this.timers.indexOf(timer), this.timers.includes(timer) ? 1 : 0);
        },
        soon: (then) => then(),
        store: () => (this.told.push(this.hasRoom ? "kept" : "not kept"), this.hasRoom),
        reportToGuardian: () => void this.told.push("guardian"),
        hasServer: true,
        observe: (then) => void this.observations.push(() => then(viewOf(IN_RECOVERY))),
        run: (task, { mayOpen }, end) => (this.told.push(task.kind), this.tasks.push({ mayOpen, end })),
        cancelCopy: () => void this.told.push("cancel-copy"),
        setFirewall: (_, then) => (this.told.push("firewall"), this.firewalls.push(then)),
        describeHost: () => ({ connector: null, peer: null }),
        poll: (_, __, then, onLate) => (this.told.push("poll"), this.polls.push(then), this.late.push(onLate)),
        letsClientsThrough: () => false,
        nudge: () => {},
        askPromises: () => {},
        onLogEvent: () => {},
        onBroken: (error) => {
          throw error;
        },
      },
      { state, fsync: false, effects: [], events: [] },
    );
  }

  /** Hands in something that means nothing by itself. */
  tick(): void {
    this.shell.checkDeadlines();
  }
}

/** Each tick comes to the next of these, and everything else to nothing. */
const onTick =
  (...made: Made[]) =>
  ({ kind }: MemberEvent): Made =>
    kind === "tick" ? (made.shift() ?? {}) : {};

/** Spec: ID-5 */
describe("a state change of the agent", () => {
  const effects: MemberEffect[] = [
    { kind: "firewall", id: 1, rule: { kind: "none" } },
    { kind: "run", task: FREEZE },
  ];

  test("is stored first, then the guardian is told, and then the change's effects run in order", () => {
    const host = new Host(onTick({ effects, isKept: true }));
    host.tick();
    expect(host.told).toEqual(["tick", "kept", "guardian", "firewall", "freeze"]);
  });

  test("is discarded if it cannot be stored", () => {
    const host = new Host(onTick({ effects, isKept: true }));
    host.hasRoom = false;
    const before = host.shell.state;
    host.tick();
    expect(host.told).toEqual(["tick", "not kept"]);
    expect(host.shell.state).toBe(before);
  });

  test("that needs no fsync stays in memory even if it cannot be stored", () => {
    const host = new Host(onTick({ effects, isKept: true, fsync: false }));
    host.hasRoom = false;
    host.tick();
    expect(host.told).toEqual(["tick", "not kept", "guardian", "firewall", "freeze"]);
  });
});

// Spec: LEASE-1
test("the state machine gets a tick right after its deadline, even if nothing else happens", () => {
  const host = new Host(() => ({}));
  host.deadlineMs = 5_000;
  host.tick();
  host.deadlineMs = 300;
  host.tick();
  expect(host.timers.map(({ ms }) => ms)).toEqual([301]);
  host.told.length = 0;
  host.timers[0]?.ring();
  expect(host.told).toContain("tick");
});

// Spec: TOKEN-5
test("the primary's agent gives no route to a host whose tokens an operator has revoked", () => {
  const { state, atMs } = memberPhases.open();
  const host = new Host(() => ({}), { ...state, live: { ...state.live, barred: ["db2"] } });
  host.nowMs = atMs;
  expect(host.shell.route("db3")).toMatchObject({ service: "read-write" });
  expect(host.shell.route("db2")).toBeNull();
});

describe("the end of an agent's task", () => {
  const run = () => onTick({ effects: [{ kind: "run", task: FREEZE }] });

  test("is passed to the state machine after the first server probe that began after the task, without waiting for later probes", () => {
    const host = new Host(run());
    host.tick();
    host.shell.observe();
    host.tasks[0]?.end(OK);
    host.observations[0]?.();
    expect(host.told).not.toContain("finished");
    host.shell.observe();
    host.observations[1]?.();
    expect(host.told).toContain("finished");
  });

  test("is passed to the state machine again if the resulting state could not be written to disk", () => {
    const begin = run();
    const host = new Host((event) => (event.kind === "finished" ? { isKept: true } : begin(event)));
    host.tick();
    host.hasRoom = false;
    host.tasks[0]?.end(OK);
    host.observations[0]?.();
    host.hasRoom = true;
    host.told.length = 0;
    host.timers[0]?.ring();
    expect(host.told).toEqual(["finished", "kept", "guardian"]);
  });
});

/** Spec: KERNEL-3 */
describe("a promotion that depends on a lease firewall", () => {
  const phase: MemberState["phase"] = { kind: "opening", epoch: 3, running: { id: 7, kind: "promote", command: null } };
  const firewall = (id: number): MemberEffect => ({ kind: "firewall", id, rule: { kind: "none" } });
  const opening: Made = { effects: [firewall(1), { kind: "run", task: PROMOTE }], phase };

  function open(...later: Made[]) {
    const host = new Host(onTick(opening, ...later));
    host.tick();
    const answers: TaskOutcome[] = [];
    host.tasks[0]?.mayOpen((may) => answers.push(may));
    for (const _ of later) host.tick();
    return { host, answers };
  }

  test("waits until the firewall rule is installed, and is refused if installing it fails", () => {
    const { host, answers } = open();
    expect(answers).toEqual([]);
    host.firewalls[0]?.({ ok: false, code: "nft-refused", detail: "" });
    expect(answers).toMatchObject([{ ok: false, code: "no-door" }]);
  });

  test("waits for the newer firewall rule if a lease renewal replaced the first rule before that was installed", () => {
    const { host, answers } = open({ effects: [firewall(2)] });
    host.firewalls[0]?.({ ok: false, code: "overtaken", detail: "" });
    expect(answers).toEqual([]);
    host.firewalls[1]?.(OK);
    expect(answers).toEqual([OK]);
  });

  test("proceeds once the first firewall rule is installed, without waiting for a renewed lease's rule", () => {
    const { host, answers } = open({ effects: [firewall(2)] });
    host.firewalls[0]?.(OK);
    expect(answers).toEqual([OK]);
  });

  test("is cancelled if a fence has superseded it", () => {
    const { host, answers } = open({ phase: { kind: "closed", running: null, queued: null } });
    host.firewalls[0]?.(OK);
    expect(answers).toMatchObject([{ ok: false, code: "called-off" }]);
  });
});

describe("a poll", () => {
  const poll = () => onTick({ effects: [{ kind: "poll", concernsOthers: true }] });

  test("waits for a probe of the server, and is sent without it if that takes too long", () => {
    const host = new Host(poll());
    host.tick();
    expect(host.polls).toHaveLength(0);
    host.timers[0]?.ring();
    // The first one waits for the lease firewall as well, which nobody has asked for.
    expect(host.polls).toHaveLength(1);
    host.observations[0]?.();
    expect(host.polls).toHaveLength(1);
  });

  /** Spec: POLL-1 */
  test("passes its send time to the state machine, because a lease counts from then", () => {
    const sent: MemberEvent[] = [];
    const begin = poll();
    const host = new Host((event) => (sent.push(event), begin(event)));
    host.tick();
    host.observations[0]?.();
    host.nowMs = 400;
    host.polls[0]?.(REPLY);
    expect(sent.at(-1)).toEqual({ kind: "replied", clocks: clocksAt(400), sent: clocksAt(0), reply: REPLY });
  });

  test("satisfies all requests for a poll that were made before it was sent", () => {
    const host = new Host(poll());
    host.tick();
    host.shell.pollSoon();
    host.observations[0]?.();
    host.polls[0]?.(REPLY);
    expect(host.polls).toHaveLength(1);
    expect(host.timers.map(({ ms }) => ms)).toEqual([1_000]);
  });

  test("that is requested while another is in flight is sent at once after a reply, but only after a pause if no reply came", () => {
    for (const isAnswered of [true, false]) {
      const host = new Host(poll());
      host.tick();
      host.observations[0]?.();
      host.shell.pollSoon();
      expect(host.polls).toHaveLength(1);
      host.polls[0]?.(isAnswered ? REPLY : null);
      expect(host.polls).toHaveLength(isAnswered ? 2 : 1);
      expect(host.timers.map(({ ms }) => ms)).toEqual(isAnswered ? [] : [1_000]);
    }
  });
});

// Spec: POLL-3
test("a reply that arrives after its poll has timed out reaches the state machine with that poll's send time, from which the lease counts", () => {
  const events: MemberEvent[] = [];
  const host = new Host((event) => (events.push(event), {}));
  host.shell.pollSoon();
  host.observations[0]?.();
  host.polls[0]?.(null);
  host.nowMs = 1_200;
  host.late[0]?.({ ...REPLY, answersSeq: 1 });
  expect(events.at(-1)).toMatchObject({ kind: "replied", sent: clocksAt(0), clocks: clocksAt(1_200) });
});
