/** Which silences the coordinator keeps, and which it does not hold against a host. Spec: SETTING-6 */
import { evictDurableObject } from "cloudflare:test";
import { describe, expect } from "vitest";
import { DAY_MS } from "#shared/domain/tolerance.ts";
import { zReadiness } from "#shared/protocol/readiness.ts";
import { type ToleranceView, zTolerance } from "#shared/protocol/tolerance.ts";
import { it } from "./fixtures.ts";
import { ask, MEMBERS, pass, send, type Service, stored, stub } from "./service.ts";

const ALPHA = "/v1/dataservices/alpha";
const TICK_MS = 50;
const RETRY_MS = 1_000;

/** Agents that poll when they are told to. Those that are `paused` do not, and the polls of those `cut` get no reply. */
function agentsOf({ members }: Service) {
  const agents = Object.values(members).map((member) => ({ member, dueMs: 0, unansweredSince: 0 }));
  return async (ms: number, { paused = [], cut = [] }: Partial<Record<"paused" | "cut", readonly string[]>> = {}) => {
    for (const endMs = Date.now() + ms; Date.now() < endMs; pass(TICK_MS)) {
      for (const agent of agents) {
        const { member, dueMs, unansweredSince } = agent;
        if (Date.now() < dueMs || paused.includes(member.name)) continue;
        const unansweredMs = unansweredSince > 0 ? Date.now() - unansweredSince : undefined;
        member.poll = { ...member.poll, unansweredMs };
        const { ok } = await member.speak(cut.includes(member.name) ? unavailable : send);
        agent.unansweredSince = ok ? 0 : unansweredSince || Date.now();
        agent.dueMs = Date.now() + (ok ? (member.reply?.nextPollMs ?? 0) : RETRY_MS);
      }
    }
  };
}

const unavailable = () => Promise.resolve(new Response(null, { status: 503 }));

async function atRest(service: Service): Promise<ReturnType<typeof agentsOf>> {
  const live = agentsOf(service);
  await live(3_000);
  return live;
}

async function tolerance(): Promise<ToleranceView> {
  return zTolerance.parse(await (await ask(`${ALPHA}/tolerance`)).json());
}

/** In seconds, rounded up: a disturbance begins up to a poll interval before it is seen. */
async function kept(): Promise<string[]> {
  return (await tolerance()).hosts.flatMap(({ host, silences }) =>
    silences.map(({ ms }) => `${host} ${Math.ceil(ms / 1_000)}`),
  );
}

describe("a pause in a host's polls is recorded for the advice on timeouts", () => {
  it("and `validate` and the metrics still show it after a coordinator restart", async ({ service }) => {
    const live = await atRest(service);
    const { state } = await stored();
    await live(6_000, { paused: ["db1"] });
    const endedWallMs = Date.now();
    await live(2_000);
    expect((await stored())["state"]).toEqual(state);
    await evictDurableObject(stub());
    await live(2_000);
    expect(await kept()).toEqual(["db1 6"]);
    const told = await tolerance();
    expect(told).toMatchObject({ timing: "default", toleranceMs: 10_000, longest: { host: "db1", endedWallMs } });
    expect(told.observedMs).toBeGreaterThanOrEqual(13_000);
    expect(zReadiness.parse(await (await ask(`${ALPHA}/readiness`)).json()).tolerance).toEqual(told);
    expect(await (await ask("/metrics")).text()).toMatch(/longest_silence_seconds\{.*host="db1"\} [56]/);
  });

  it("if the host is cut off while others still poll", async ({ service }) => {
    const live = await atRest(service);
    await live(8_000, { cut: ["db2"] });
    await live(2_000);
    expect(await kept()).toEqual(["db2 8"]);
  });

  it("for every host if all hosts pause, even if the coordinator restarts meanwhile", async ({ service }) => {
    const live = await atRest(service);
    await live(6_000, { paused: MEMBERS });
    await evictDurableObject(stub());
    await live(1_000);
    expect(await kept()).toEqual(["db1 6", "db2 6", "db3 6"]);
  });

  it("only if it is that host's longest of the day, and the record is deleted after 30 days or when the host is replaced", async ({
    service,
  }) => {
    pass(DAY_MS - (Date.now() % DAY_MS));
    const live = await atRest(service);
    const pause = async (ms: number): Promise<void> => {
      await live(2_000);
      await live(ms, { paused: ["db3"] });
      await live(1_000);
    };
    for (const ms of [3_000, 5_000, 4_000]) await pause(ms);
    pass(20 * DAY_MS);
    await pause(3_000);
    expect(await kept()).toEqual(["db3 5", "db3 3"]);
    pass(11 * DAY_MS);
    await live(3_000);
    expect(await kept()).toEqual(["db3 3"]);
    expect((await tolerance()).observedMs).toBe(30 * DAY_MS);
    const change = { kind: "replace-member", name: "db3", force: true } as const;
    expect(await stub().changeHosts({ kind: "admin" }, change)).toMatchObject({ ok: true });
    expect(await kept()).toEqual([]);
  });
});

describe("a pause in a host's polls is not recorded for the advice on timeouts if its cause is", () => {
  it("an outage of the coordinator, even if one host returns later than the others", async ({ service }) => {
    const live = await atRest(service);
    for (const ms of [300, 700, 1_200, 2_500, 9_000]) {
      await live(ms, { cut: MEMBERS });
      await live(2_150);
    }
    await live(4_000, { cut: MEMBERS });
    await live(3_000, { cut: ["db3"] });
    await live(2_000);
    expect(await kept()).toEqual([]);
  });

  it("a forward jump of the coordinator's clock", async ({ service }) => {
    const live = await atRest(service);
    pass(8_000);
    // The members share that clock, and must not see this time pass.
    for (const { poll } of Object.values(service.members))
      poll.nonceClocks = { monoMs: Date.now(), bootMs: Date.now(), wallMs: Date.now() };
    await live(2_000);
    expect(await kept()).toEqual([]);
  });

  it("a late reply from the coordinator", async ({ service }) => {
    const live = await atRest(service);
    await service.members.db2.speak(async (poll, token) => {
      const response = await send(poll, token);
      await live(600, { paused: ["db2"] });
      return response;
    });
    await live(1_000, { paused: ["db2"] });
    await live(2_000);
    expect(await kept()).toEqual([]);
  });

  it("a reboot, or a long outage of the host", async ({ service }) => {
    const live = await atRest(service);
    const { db2 } = service.members;
    await live(9_000, { paused: ["db2", "db3"] });
    db2.poll = { ...db2.poll, startCount: 2, seq: 0, nonce: null, nonceClocks: null, place: "another-boot" };
    await live(23_000, { paused: ["db3"] });
    await live(2_000);
    expect(db2.poll.nonce).not.toBeNull();
    expect(await kept()).toEqual([]);
  });
});
