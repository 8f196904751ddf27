import { createHmac } from "node:crypto";
import { createServer, type RequestListener, type Server } from "node:http";
import type { AddressInfo } from "node:net";
import { once } from "node:events";
import { afterEach, expect, test } from "vitest";
import { freshDurable, freshLive, UNOBSERVED_SERVER } from "#shared/core/member/state.ts";
import { buildRouterPoll } from "#shared/core/member/poll.ts";
import { USER_AGENT } from "#shared/domain/version.ts";
import { buildSignedFenceOrderText } from "#shared/protocol/reply-signature.ts";
import { CoordinatorClient, ReplyChooser } from "../../../../agent/member/coordinator/client.ts";
import { answering, EMPTY_REPLY, onPoll, replyTo, signedWith } from "../reply.ts";
import type { PollOutcome } from "../../../../agent/member/coordinator/failures.ts";

const CLOCKS = { monoMs: 1, bootMs: 1, wallMs: 1 };
const POLL = buildRouterPoll(
  {
    durable: { ...freshDurable({ dataservice: "alpha", host: "app1" }, "i"), startCount: 1 },
    live: freshLive({
      bootId: "b",
      fenceMs: 1_500,
      endpoint: { host: "127.0.0.1", port: 1 },
      view: UNOBSERVED_SERVER,
      nextPollMs: 1_000,
    }),
  },
  { seq: 1, clocks: CLOCKS, connector: null, peer: null },
);

let server: Server | null = null;
afterEach(() => {
  server?.closeAllConnections();
  server?.close();
  server = null;
});

async function outcomeOf(listener: RequestListener): Promise<PollOutcome> {
  server = createServer(listener).listen(0, "127.0.0.1");
  await once(server, "listening");
  const coordinator = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const client = new CoordinatorClient({ coordinator, dataservice: "alpha", token: "t", timeoutMs: 200 });
  try {
    return await client.poll(POLL);
  } finally {
    client.close();
  }
}

test("a valid signed response is returned as a reply", async () => {
  const outcome = await outcomeOf(answering({}));
  expect(outcome).toEqual({ kind: "reply", reply: EMPTY_REPLY });
});

test("a poll is sent to its dataservice's path with the token and the user agent", async () => {
  let seen: unknown[] = [];
  await outcomeOf((request, response) => {
    seen = [request.method, request.url, request.headers.authorization, request.headers["user-agent"]];
    response.end("{}");
  });
  expect(seen).toEqual(["POST", "/v1/dataservices/alpha/poll", "Bearer t", USER_AGENT.agent]);
});

// Spec: NET-1
test("a poll on a new connection may take twice the usual timeout, because the coordinator may be far away", async () => {
  const slowly = onPoll((poll, response) => {
    const text = replyTo(poll, {});
    setTimeout(() => response.writeHead(200, signedWith("t", poll, text)).end(text), 300);
    return response;
  });
  server = createServer(slowly).listen(0, "127.0.0.1");
  await once(server, "listening");
  const coordinator = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const client = new CoordinatorClient({ coordinator, dataservice: "alpha", token: "t", timeoutMs: 200 });
  const outcomes = [await client.poll(POLL), await client.poll(POLL), await client.poll(POLL)];
  client.close();
  expect(outcomes.map(({ kind }) => kind)).toEqual(["reply", "unreachable", "reply"]);
});

// Spec: POLL-5
test("an error response is returned with its code", async () => {
  const outcome = await outcomeOf((_, response) =>
    response.writeHead(409).end(JSON.stringify({ code: "second-agent", detail: "start 1 ..." })),
  );
  expect(outcome).toEqual({ kind: "problem", status: 409, code: "second-agent", detail: "start 1 ..." });
});

// Spec: ID-3
test.each([
  ["the agent's token", "t", "", true],
  ["another token", "u", "", false],
  ["the agent's token for another poll", "t", " ", false],
])("a fence order is obeyed only if its signature is valid: signed with %s", async (_, token, more, counts) => {
  const outcome = await outcomeOf(
    onPoll((poll, response) => {
      const fenceOrder = createHmac("sha256", token)
        .update(buildSignedFenceOrderText(poll + more))
        .digest("base64url");
      return response.writeHead(409).end(JSON.stringify({ code: "second-agent", detail: "", fenceOrder }));
    }),
  );
  expect(outcome).toEqual({
    kind: "problem",
    status: 409,
    code: "second-agent",
    detail: "",
    ...(counts && { mustFence: true }),
  });
});

// Spec: ALONE-5, ONE-2
test("with two coordinators, the agent comes to prefer the newer one's replies even if they are slower, and does not wait for a silent one", async () => {
  const replyOf = (number: number): PollOutcome => ({
    kind: "reply",
    reply: { ...EMPTY_REPLY, installation: { number, mac: "", decides: false } },
  });
  const ways = new ReplyChooser();
  const chosen = async (far: PollOutcome) => {
    const late = new Promise<PollOutcome>((resolve) => setImmediate(resolve, far));
    const { index } = await ways.choose([Promise.resolve(replyOf(1)), late]);
    await new Promise(setImmediate);
    return index;
  };
  expect([await chosen(replyOf(2)), await chosen(replyOf(2))]).toEqual([0, 1]);
  expect(await chosen({ kind: "unreachable", cause: "refused", detail: "" })).toBe(0);
  const never = new Promise<PollOutcome>(() => {});
  expect(await ways.choose([never, Promise.resolve(replyOf(1))])).toMatchObject({ index: 1 });
});

// Spec: POLL-3
test("a reply that arrives after the poll's timeout is still delivered", async () => {
  server = createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  const coordinator = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  const client = new CoordinatorClient({ coordinator, dataservice: "alpha", token: "t", timeoutMs: 200 });
  const asked = once(server, "request") as Promise<Parameters<RequestListener>>;
  let onLate: (outcome: PollOutcome) => void = () => {};
  const late = new Promise((resolve) => (onLate = resolve));
  expect(await client.poll(POLL, [], onLate)).toMatchObject({ kind: "unreachable", cause: "timeout" });
  answering({})(...(await asked));
  expect(await late).toEqual({ kind: "reply", reply: EMPTY_REPLY, isLate: true });
  client.close();
});
