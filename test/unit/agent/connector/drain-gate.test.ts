/** How a connector finds the second session that an idle transaction waits for. Spec: SWITCH-12 */
import { afterEach, beforeEach, expect, test, vi } from "vitest";
import { DrainGate } from "../../../../agent/connector/drain-gate.ts";
import { DrainPass } from "../../../../agent/connector/drain-pass.ts";

beforeEach(() => void vi.useFakeTimers());
afterEach(() => void vi.useRealTimers());

const now = () => Date.now();
const round = (number: number) => ({ op: 1, number, openMs: 0, forMs: 2_500 });

/** A switch has begun its first round. One transaction is idle, and four clients have come after it, each after a commit. */
function startRound() {
  const clients: ReturnType<typeof addClient>[] = [];
  const letIn: string[] = [];
  const port = {
    clients,
    onGateClosed: () => {},
    onGateOpened: () => {
      for (const client of clients.filter(({ isWaiting, pass }) => isWaiting && pass.allowance === "transaction")) {
        client.isWaiting = false;
        letIn.push(client.name);
      }
    },
  };
  const gate = new DrainGate({ ports: () => [port], keepsSessions: true, now, onProgress: () => {} });

  function addClient(name: string, idleSinceMs: number | null = null) {
    const client = {
      name,
      pass: new DrainPass(gate, now),
      idleSinceMs,
      isWaiting: idleSinceMs === null,
      isEntering: false,
      get transactionIdleMs(): number | null {
        return this.idleSinceMs === null ? null : now() - this.idleSinceMs;
      },
      onRound: () => {},
    };
    return client;
  }

  const arriveAfterCommit = (name: string) => {
    vi.advanceTimersByTime(10);
    gate.recordCommit();
    clients.push(addClient(name));
  };
  const stalled = addClient("stalled", now());
  clients.push(stalled);
  gate.isDraining = true;
  gate.follow(round(0));
  for (const name of ["a", "b", "c", "d"]) arriveAfterCommit(name);
  vi.advanceTimersByTime(400);
  gate.follow(round(1));
  return { gate, clients, letIn, stalled, arriveAfterCommit };
}

test("if the first guess does not unblock an idle transaction, the other waiting clients are let in one by one in the same round", () => {
  const { letIn } = startRound();
  expect(letIn).toEqual(["a"]);
  vi.advanceTimersByTime(120);
  expect(letIn).toEqual(["a", "b"]);
  vi.advanceTimersByTime(240);
  expect(letIn).toEqual(["a", "b", "c", "d"]);
});

test("no more clients are let in once the idle transaction has continued", () => {
  const { letIn, stalled } = startRound();
  vi.advanceTimersByTime(50);
  stalled.idleSinceMs = now();
  vi.advanceTimersByTime(1_000);
  expect(letIn).toEqual(["a"]);
});

test("no more clients are let in while the guessed one is at work", () => {
  const { clients, letIn } = startRound();
  for (let count = 0; count < 20; count += 1) {
    clients[1]?.pass.recordTraffic(count % 2 === 0);
    vi.advanceTimersByTime(50);
  }
  expect(letIn).toEqual(["a"]);
});

test("a client that comes back for its next transaction is not let in again in the same round", () => {
  const { letIn, arriveAfterCommit } = startRound();
  arriveAfterCommit("again");
  vi.advanceTimersByTime(2_000);
  expect(letIn).toEqual(["a", "b", "c", "d"]);
});

test("a round lets nobody in if the idle transaction that caused it has ended meanwhile", () => {
  const { gate, letIn, stalled } = startRound();
  vi.advanceTimersByTime(50);
  stalled.idleSinceMs = null;
  vi.advanceTimersByTime(50);
  gate.follow(round(2));
  expect(letIn).toEqual(["a"]);
});
