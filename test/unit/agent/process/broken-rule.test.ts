/**
 * An agent one of whose own rules is broken believes nothing any more: it keeps, does and says nothing, and tells it once.
 * Spec: ID-11
 */
import { afterEach, describe, expect, test } from "vitest";
import { begin } from "#shared/core/member/step.ts";
import type { AgentShell } from "#shared/core/shell/shell.ts";
import { freshDurable, freshLive, UNOBSERVED_SERVER } from "#shared/core/member/state.ts";
import { readBootId, readClocks } from "../../../../agent/os/clocks.ts";
import { breakDown } from "../../../../agent/member/break-down.ts";
import type { EngineOutcome } from "../../../../agent/engine/engine.ts";
import { startShell } from "../../../../agent/member/shell.ts";

const ENDPOINT = { host: "127.0.0.1", port: 4_321 };

let loop: AgentShell | null = null;
afterEach(() => loop?.stop());

test("a step of the member's machine that breaks an invariant changes no state, is reported once, and stops the agent's loop", () => {
  const told: string[] = [];
  const broken: unknown[] = [];
  const tell = (what: string) => () => void told.push(what);
  const durable = freshDurable({ dataservice: "alpha", host: "app1" }, "incarnation");
  const live = {
    bootId: readBootId(),
    fenceMs: 1_500,
    endpoint: ENDPOINT,
    view: UNOBSERVED_SERVER,
    nextPollMs: 60_000,
  };
  const { state } = begin(durable, freshLive(live), readClocks());
  // It has set out to open in an epoch that it has never heard of: no step comes to that, and no file that says so is read.
  const impossible = { ...state, durable: { ...state.durable, attempted: 5 } };
  loop = startShell(
    {
      engine: null,
      firewall: null,
      peers: null,
      guard: tell("guardian"),
      poll: () => (told.push("poll"), new Promise(() => {})),
      keep: tell("kept"),
      connectorReport: () => null,
      onRoutes: tell("routes"),
      onConnectorOrders: () => {},
      onLogEvent: tell("reason"),
      onPollOutcome: tell("outcome"),
      onKeepFailure: tell("keep failure"),
      onBroken: (error) => broken.push(error),
    },
    { state: impossible, effects: [], events: [], fsync: false },
  );
  const before = loop.state;
  told.length = 0;
  for (let turn = 0; turn < 3; turn += 1) {
    loop.checkDeadlines();
    loop.pollSoon();
  }
  expect(broken.map(String)).toEqual(["Error: invariant broken: nobody attempts an epoch it has not seen"]);
  expect(told).toEqual([]);
  expect(loop.state).toBe(before);
});

describe("an agent that exits because of a broken invariant", () => {
  async function end(isFounded: boolean, fence: () => Promise<EngineOutcome>) {
    const told: string[] = [];
    let fences = 0;
    const engine = { fence: () => ((fences += 1), fence()) };
    const log = { fatal: (_fields: object, message: string) => void told.push(message) };
    await breakDown({ error: new Error("broken"), engine, isFounded, fenceMs: 900, log });
    return { told, fences };
  }

  test("fences its server once, and logs that", async () => {
    const done = async (): Promise<EngineOutcome> => ({ ok: true });
    expect(await end(true, done)).toEqual({ told: ["broken rule: fencing and ending"], fences: 1 });
  });

  // Spec: FOUND-1
  test("does not fence its server before the bootstrap", async () => {
    const done = async (): Promise<EngineOutcome> => ({ ok: true });
    expect(await end(false, done)).toEqual({ told: ["broken rule: ending"], fences: 0 });
  });

  test.each<[string, () => Promise<EngineOutcome>]>([
    ["fails", async () => ({ ok: false, code: "processes-left", detail: "" })],
    ["breaks, too", () => Promise.reject(new Error("no more files"))],
  ])("exits even if the fence %s", async (_, fence) => {
    const told = [
      "broken rule: fencing and ending",
      "the server could not be fenced: the guardian ends it with its lease",
    ];
    expect(await end(true, fence)).toEqual({ told, fences: 1 });
  });
});
