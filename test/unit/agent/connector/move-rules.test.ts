import { expect, test } from "vitest";
import { ChannelClosed } from "../../../../agent/connector/keep/channel.ts";
import { RestartLogin, ServerUnavailable } from "../../../../agent/connector/keep/errors.ts";
import { decideAfterFailure, decideHeld, mayOutliveServer } from "../../../../agent/connector/keep/move-rules.ts";

// Spec: KEEP-8
test.each([
  ["unknown", "stay"],
  ["replaced", "dial"],
  ["running", "close"],
] as const)(
  "when a movable session has lost its server and the state of that server is '%s', the connector's decision is '%s'",
  (lostServer, decision) => {
    expect(decideHeld({ lostServer, isDormant: true, isSwitchPrepared: false })).toBe(decision);
  },
);

// Spec: KEEP-7
test("while a switch is being prepared, the connector reconnects a saved session to a server only when the client sends a request", () => {
  const decide = (isDormant: boolean) => decideHeld({ lostServer: null, isDormant, isSwitchPrepared: true });
  expect([decide(true), decide(false)]).toEqual(["stay", "dial"]);
});

// Spec: KEEP-8
test.each([
  { keepsInFailover: false },
  { isForReaders: true },
  { isVacated: true },
  { isIdle: false },
  { isClientUnaware: false },
  { blocker: "not-saved" as const },
])(
  "the connector does not keep a session through a failover if the session or its port has the property %o",
  (doubt) => {
    const port = { keepsInFailover: true, isForReaders: false, isVacated: false };
    const sound = { ...port, isIdle: true, isClientUnaware: true, blocker: null };
    expect([mayOutliveServer(sound), mayOutliveServer({ ...sound, ...doubt })]).toEqual([true, false]);
  },
);

test.each([
  ["login", new RestartLogin(), "log-in-again"],
  ["login", new ServerUnavailable("starting"), "try-another"],
  ["login", new ChannelClosed("closed"), "close"],
  ["restore", new ChannelClosed("closed"), "try-another"],
  ["save", new ServerUnavailable("stopping"), "close"],
  ["snapshot", new ChannelClosed("closed"), "server-lost"],
] as const)(
  "when the step '%s' of moving a session to another server fails with %s, the connector's decision is '%s'",
  (purpose, error, decision) => {
    expect(decideAfterFailure(purpose, error)).toBe(decision);
  },
);
