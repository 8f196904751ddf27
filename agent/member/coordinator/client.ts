/**
 * The agent's connection to the coordinator: one short request per poll, on a kept connection. Only a reply of this
 * protocol, to this very poll, signed with this agent's token, affects the lease. Anything else leaves the lease as it
 * is: no error can say that a reign is over, only a reply can.
 */
import { createHmac, timingSafeEqual } from "node:crypto";
import { type Agent, request as httpRequest, type IncomingMessage, type RequestOptions } from "node:http";
import { request as httpsRequest } from "node:https";
import type { LookupFunction } from "node:net";
import { urlToHttpOptions } from "node:url";
import { LATE_REPLY_TIMEOUT_MS } from "#shared/core/shell/ports.ts";
import { accountLimitIn } from "#shared/domain/account-limit.ts";
import type { Poll, Reply } from "#shared/domain/messages.ts";
import { OLDEST_PROTOCOL_VERSION, PROTOCOL_VERSION, USER_AGENT } from "#shared/domain/version.ts";
import { agentFor, secure, urlOf, wayTo, type Way, type WayOptions } from "#shared/net/way.ts";
import { REPLY_SIGNATURE_HEADER, signedFenceOrder, signedPartOf } from "#shared/protocol/reply-signature.ts";
import { zAddress, zReply } from "#shared/protocol/wire.ts";
import { Deadline } from "../../os/deadline.ts";
import { giveUpAfter, settleAtTheEnd } from "../peer/asking.ts";
import type { Detour } from "../peer/channel.ts";
import { BadAnswer, causeOf, detailOf, type PollOutcome } from "./failures.ts";
import { readBody } from "../read-body.ts";

/** Takes a reply that has come after its poll's timeout. */
export type OnLate = (outcome: Extract<PollOutcome, { kind: "reply" }>) => void;

/** An answer as it arrived, not checked yet. */
interface Answer {
  status: number;
  body: string;
  /** The signature of a reply; undefined without one. */
  signature: string | undefined;
  /** The target of a redirect; undefined without one. */
  location: string | undefined;
}

interface Asked {
  poll: Poll;
  text: string;
}

const MAX_REPLY_BYTES = 1_048_576;
/** A poll on a new connection has this many times the timeout: TCP and TLS take two round trips before the request's own. */
const NEW_CONNECTION_TIMES = 2;

export class CoordinatorClient {
  readonly #way: Way;
  readonly #address: RequestOptions;
  readonly #token: string;
  readonly #timeoutMs: number;
  readonly #agent: Agent;
  readonly #ways = new Ways();
  #isDetoured = false;

  constructor(
    options: WayOptions & {
      coordinator: string;
      dataservice: string;
      token: string;
      timeoutMs: number;
      /** Resolves the coordinator's name; the system's resolver by default. */
      lookup?: LookupFunction;
    },
  ) {
    this.#way = wayTo(options.coordinator, options);
    this.#address = urlToHttpOptions(urlOf(this.#way, `v1/dataservices/${options.dataservice}/poll`));
    this.#token = options.token;
    this.#timeoutMs = options.timeoutMs;
    const keep = { keepAlive: true, maxFreeSockets: 2, noDelay: true, lookup: options.lookup };
    // A little less than the poll has, so that its error names a silent proxy.
    const connectMs = Math.floor(options.timeoutMs * NEW_CONNECTION_TIMES * 0.9);
    this.#agent = agentFor(this.#way, { ...keep, connectMs });
  }

  /**
   * Sends one poll, and the same poll through each of the detours. One reply counts. Never rejects; settles
   * within the timeout, or twice the timeout if a connection must be opened first. With `onLate` the direct request stays open after that.
   * Spec: POLL-3, ALONE-5
   */
  async poll(poll: Poll, detours: readonly Detour[] = [], onLate?: OnLate): Promise<PollOutcome> {
    const asked = { poll, text: JSON.stringify(poll) };
    const direct = onLate ? this.#pollPatiently(asked, onLate) : this.#pollOn(asked, null);
    const chosen = await this.#ways.choose([direct, ...detours.map((way) => this.#pollOn(asked, way))]);
    if (chosen.outcome.kind !== "reply") return chosen.outcome;
    this.#isDetoured = chosen.index > 0;
    // A detour that is merely quicker is not needed.
    void direct.then((outcome) => (this.#isDetoured &&= rankOf({ outcome, index: 0 }) < rankOf(chosen)));
    return chosen.outcome;
  }

  /** Whether the last reply came by a detour only. The next poll then takes the detours at once. */
  get isDetoured(): boolean {
    return this.#isDetoured;
  }

  /** The next poll must not wait for a connection that may be dead, and the reply of a slow coordinator must not be lost. */
  #pollPatiently(asked: Asked, onLate: OnLate): Promise<PollOutcome> {
    const timeoutMs = this.#timeoutOn(null);
    return new Promise((resolve) => {
      let isLate = false;
      const timer = setTimeout(() => {
        isLate = true;
        resolve({ kind: "unreachable", cause: "timeout", detail: "no whole answer in time" });
      }, timeoutMs);
      void this.#pollOn(asked, null, Math.max(timeoutMs, LATE_REPLY_TIMEOUT_MS)).then((outcome) => {
        clearTimeout(timer);
        return isLate && outcome.kind === "reply" ? onLate({ ...outcome, isLate: true }) : resolve(outcome);
      });
    });
  }

  #timeoutOn(detour: Detour | null): number {
    const isConnected = detour === null && Object.keys(this.#agent.freeSockets).length > 0;
    return this.#timeoutMs * (isConnected ? 1 : NEW_CONNECTION_TIMES);
  }

  async #pollOn(asked: Asked, detour: Detour | null, timeoutMs = this.#timeoutOn(detour)): Promise<PollOutcome> {
    try {
      const answer = await this.#post(asked.text, detour, timeoutMs);
      if (answer.status !== 200) return refusalOf(answer, { ...asked, token: this.#token });
      return { kind: "reply", reply: replyOf(answer, { ...asked, token: this.#token }) };
    } catch (error) {
      return { kind: "unreachable", cause: causeOf(error), detail: detailOf(error) };
    }
  }

  close(): void {
    this.#agent.destroy();
  }

  async #post(text: string, detour: Detour | null, timeoutMs: number): Promise<Answer> {
    const isSecure = this.#way.url.protocol === "https:";
    const send = isSecure ? httpsRequest : httpRequest;
    const headers = {
      authorization: `Bearer ${this.#token}`,
      "user-agent": USER_AGENT.agent,
      "content-type": "application/json",
      "content-length": Buffer.byteLength(text),
    };
    const deadline = new Deadline(timeoutMs);
    // The peer only passes bytes on. With TLS they are encrypted up to the coordinator, and the peer can read none.
    const socket = detour ? await detour(AbortSignal.timeout(timeoutMs)) : null;
    const way =
      socket === null
        ? { agent: this.#agent }
        : { createConnection: () => (isSecure ? secure(socket, this.#way) : socket) };
    return new Promise((resolve, reject) => {
      const request = send({ ...this.#address, method: "POST", ...way, headers }, (response) => {
        readBody(response, MAX_REPLY_BYTES)
          .then((body) => {
            if (body === null) throw new BadAnswer("too-large", `more than ${MAX_REPLY_BYTES} bytes`);
            socket?.destroy();
            return resolve(answerOf(response, body));
          })
          .catch(reject);
      });
      // No upgrade was asked for, and nothing that follows one is waited for.
      request.on("upgrade", (response, upgraded) => {
        upgraded.destroy();
        resolve(answerOf(response, ""));
      });
      request.on("error", reject);
      giveUpAfter(request, deadline.remainingMs, reject);
      // Not every end of a connection raises an error, and the agent sends no other poll before this one settles.
      settleAtTheEnd(request, (error) => {
        socket?.destroy();
        reject(new BadAnswer("hung-up", error.message));
      });
      request.end(text);
    });
  }
}

/** What became of a poll on one of its ways, and the place of that way among all. */
interface Arrival {
  outcome: PollOutcome;
  index: number;
}

/**
 * Chooses among the ways of each poll. They may lead to different coordinators, and a near one must not keep the member from
 * hearing a higher number: so a reply that came too late still says which installation the next poll waits for.
 * Spec: ALONE-5, ONE-2
 */
export class Ways {
  #highest = 0;

  /** The first reply of the highest installation that still replies; without any reply, the outcome of the first way. */
  async choose(ways: readonly Promise<PollOutcome>[]): Promise<Arrival> {
    const arrivals = ways.map(async (way, index) => ({ outcome: await way, index }));
    try {
      return await Promise.any(arrivals.map(async (arrival) => this.#unlessOutranked(await arrival)));
    } catch {
      const best = (await Promise.all(arrivals)).reduce((a, b) => (rankOf(b) > rankOf(a) ? b : a));
      this.#highest = Math.max(0, rankOf(best));
      return best;
    }
  }

  #unlessOutranked(arrival: Arrival): Arrival {
    if (rankOf(arrival) < this.#highest) throw new Error("outranked");
    this.#highest = rankOf(arrival);
    return arrival;
  }
}

/** The number of the installation that has replied; -1 without a reply. */
function rankOf({ outcome }: Arrival): number {
  return outcome.kind === "reply" ? (outcome.reply.installation?.number ?? 0) : -1;
}

function answerOf({ statusCode = 0, headers }: IncomingMessage, body: string): Answer {
  const signature = headers[REPLY_SIGNATURE_HEADER];
  return {
    status: statusCode,
    body,
    signature: typeof signature === "string" ? signature : undefined,
    location: headers.location,
  };
}

/** The reply in an answer; throws a BadAnswer when it is no reply to this poll. Spec: POLL-3, POLL-5 */
function replyOf(
  { body, signature }: Answer,
  { poll, text, token }: { poll: Poll; text: string; token: string },
): Reply {
  const { success, data: reply } = zReply.safeParse(parseJson(body));
  if (!success) throw new BadAnswer("not-a-reply", "the answer is not of the protocol");
  if (reply.protocol < OLDEST_PROTOCOL_VERSION || reply.protocol > PROTOCOL_VERSION) {
    throw new BadAnswer("other-protocol", `version ${reply.protocol}`);
  }
  if (reply.answersSeq !== poll.seq) {
    throw new BadAnswer("other-poll", `it answers poll ${reply.answersSeq}, and this was ${poll.seq}`);
  }
  if (!isSignedWith(token, signedPartOf(text, body), signature)) {
    throw new BadAnswer("unsigned", signature === undefined ? "no signature" : "the signature is not of this answer");
  }
  return reply;
}

/** Spec: NET-1 */
function isSignedWith(token: string, signed: string, signature: string | undefined): boolean {
  const due = createHmac("sha256", token).update(signed).digest();
  const given = Buffer.from(signature ?? "", "base64url");
  return given.length === due.length && timingSafeEqual(given, due);
}

/** The coordinator refuses with a `code` of its own. Any other answer has only a status. Spec: POLL-5 */
function refusalOf({ status, body, location }: Answer, { text, token }: { text: string; token: string }): PollOutcome {
  const { code, detail, coordinator: named, fenceOrder } = (parseJson(body) ?? {}) as Record<string, unknown>;
  if (typeof code === "string") {
    const coordinator = named === undefined ? undefined : zAddress.safeParse(named).data;
    const mustFence = typeof fenceOrder === "string" && isSignedWith(token, signedFenceOrder(text), fenceOrder);
    return {
      kind: "problem",
      status,
      code,
      detail: typeof detail === "string" ? detail : "",
      ...(coordinator && { coordinator }),
      ...(mustFence && { mustFence }),
    };
  }
  if (location !== undefined) {
    return { kind: "unreachable", cause: "redirected", detail: `HTTP ${status} to ${location}` };
  }
  const limit = accountLimitIn(body);
  if (limit !== null) return { kind: "unreachable", cause: "account-limit", detail: limit };
  return { kind: "unreachable", cause: "status", detail: `HTTP ${status}` };
}

function parseJson(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return null;
  }
}
