/** An agent that only watches obeys no coordinator. Spec: FOUND-13 */
import { expect, onTestFinished, test } from "vitest";
import { freshDurable, freshLive, UNOBSERVED_SERVER, type ServerView } from "#shared/core/member/state.ts";
import { begin } from "#shared/core/member/step.ts";
import type { Command, Poll, Reply } from "#shared/domain/messages.ts";
import { PROTOCOL_VERSION } from "#shared/domain/version.ts";
import { rejectAsWatchOnly, makeWatchOnlyEngine } from "../../../../agent/engine/watcher.ts";
import { readBootId, readClocks } from "../../../../agent/os/clocks.ts";
import { startShell } from "../../../../agent/member/shell.ts";

const endpoint = { host: "127.0.0.1", port: 4_321 };
const view: ServerView = { ...UNOBSERVED_SERVER, report: { state: "running", inRecovery: false, writable: true } };
const FENCE: Command = { kind: "fence", id: "1", op: 1, epoch: 1, deadlineMs: 60_000, patienceMs: 0 };
const nothing = (): void => {};

function replyTo({ seq }: Poll): Reply {
  const head = { protocol: PROTOCOL_VERSION, answersSeq: seq, nonce: `${seq}`, version: 0, mac: "", nextPollMs: 10 };
  const orders = { policy: "automatic", policyVersion: 0, lease: null, leaseEnded: null, sync: null } as const;
  return { ...head, ...orders, commands: [FENCE], routes: [], call: [], peers: [], peerKey: "" };
}

test.each([
  [true, false],
  [false, true],
])(
  "a fence command makes an agent record the dataservice as bootstrapped, unless the agent is watch-only (watch-only: %s, recorded: %s)",
  async (watchesOnly, isFounded) => {
    const observe = async () => view;
    const engine = makeWatchOnlyEngine(() => ({
      endpoint,
      observe,
      forget: nothing,
      close: nothing,
      check: rejectAsWatchOnly,
      readProfile: rejectAsWatchOnly,
    }));
    const live = freshLive({ bootId: readBootId(), fenceMs: 1_500, endpoint, view, nextPollMs: 10 });
    let polls = 0;
    const shell = startShell(
      {
        engine,
        watchesOnly,
        firewall: null,
        peers: null,
        poll: async (poll) => ((polls += 1), { kind: "reply", reply: replyTo(poll) }),
        connectorReport: () => null,
        guard: nothing,
        keep: nothing,
        onRoutes: nothing,
        onConnectorOrders: nothing,
        onLogEvent: nothing,
        onPollOutcome: nothing,
        onKeepFailure: nothing,
        onBroken: (error) => expect.unreachable(String(error)),
      },
      begin(freshDurable({ dataservice: "alpha", host: "db1" }, "incarnation"), live, readClocks()),
    );
    onTestFinished(() => shell.stop());
    await expect.poll(() => polls, { timeout: 10_000 }).toBeGreaterThan(1);
    expect(shell.state.durable.founded).toBe(isFounded);
    expect(await engine.fence({ fastMs: 1, killMs: 1, deadlineMs: 1 })).toMatchObject({ code: "only-watches" });
  },
);
