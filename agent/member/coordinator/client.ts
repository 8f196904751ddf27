/**
 * The agent's HTTP client for the coordinator: one short request per poll, on a keep-alive connection. A reply affects
 * the lease only if it follows the protocol, answers this exact poll, and is signed with this agent's token. Anything
 * else leaves the lease unchanged: an error can never end a reign, only a reply can.
 */
import { createHmac, timingSafeEqual } from "node:crypto";
import { type Agent, request as httpRequest, type IncomingMessage, type RequestOptions } from "node:http";
import { request as httpsRequest } from "node:https";
import type { LookupFunction, Socket } from "node:net";
import { urlToHttpOptions } from "node:url";
import { LATE_REPLY_TIMEOUT_MS } from "#shared/core/shell/ports.ts";
import { explainCloudflareResponse, type ResponseHead } from "#shared/domain/cloudflare.ts";
import type { Poll, Reply } from "#shared/domain/messages.ts";
import { dropRowValues } from "#shared/domain/row-values.ts";
import { OLDEST_PROTOCOL_VERSION, PROTOCOL_VERSION, USER_AGENT } from "#shared/domain/version.ts";
import {
  createHttpAgent,
  startTlsClient,
  resolveApiUrl,
  createHttpTarget,
  type HttpTarget,
  type HttpTargetOptions,
} from "#shared/net/http-target.ts";
import {
  REPLY_SIGNATURE_HEADER,
  buildSignedFenceOrderText,
  buildSignedReplyText,
} from "#shared/protocol/reply-signature.ts";
import { Deadline } from "../../os/deadline.ts";
import { giveUpAfter, rejectOnClose } from "../peer/signed-request.ts";
import type { Detour } from "../peer/channel.ts";
import { BadAnswer, classifyFailure, describeFailure, type PollOutcome } from "./failures.ts";
import { readBody } from "../read-body.ts";
import { zAddress } from "#shared/domain/wire/common.ts";
import { zReply } from "#shared/domain/wire/reply.ts";

/** Receives a reply that arrived after its poll's timeout. */
export type OnLate = (outcome: Extract<PollOutcome, { kind: "reply" }>) => void;

/** A raw HTTP response, not yet validated. */
interface RawPollResponse extends ResponseHead {
  body: string;
}

interface PollRequest {
  poll: Poll;
  text: string;
}

const MAX_REPLY_BYTES = 1_048_576;
/** The timeout is multiplied by this on a new connection, because TCP and TLS add two round trips. */
const NEW_CONNECTION_FACTOR = 2;

export class CoordinatorClient {
  readonly #route: HttpTarget;
  readonly #address: RequestOptions;
  readonly #token: string;
  readonly #timeoutMs: number;
  readonly #agent: Agent;
  readonly #chooser = new ReplyChooser();
  #isDetoured = false;

  constructor(
    options: HttpTargetOptions & {
      coordinator: string;
      dataservice: string;
      token: string;
      timeoutMs: number;
      /** Resolves the coordinator's name; the system's resolver by default. */
      lookup?: LookupFunction;
    },
  ) {
    this.#route = createHttpTarget(options.coordinator, options);
    this.#address = urlToHttpOptions(resolveApiUrl(this.#route, `v1/dataservices/${options.dataservice}/poll`));
    this.#token = options.token;
    this.#timeoutMs = options.timeoutMs;
    const agentOptions = { keepAlive: true, maxFreeSockets: 2, noDelay: true, lookup: options.lookup };
    // Slightly shorter than the poll's timeout, so that the error can name an unresponsive proxy.
    const connectMs = Math.floor(options.timeoutMs * NEW_CONNECTION_FACTOR * 0.9);
    this.#agent = createHttpAgent(this.#route, { ...agentOptions, connectMs });
  }

  /**
   * Sends one poll directly, and the same poll through each detour (a tunnel through another agent). Only one reply is
   * used. Never rejects, and resolves within the timeout, or twice the timeout if a connection must be opened first.
   * With `onLate`, the direct request stays open after the timeout, and a late reply goes to `onLate`.
   * Spec: POLL-3, ALONE-5
   */
  async poll(poll: Poll, detours: readonly Detour[] = [], onLate?: OnLate): Promise<PollOutcome> {
    const pollRequest = { poll, text: JSON.stringify(poll, dropRowValues) };
    const direct = onLate ? this.#pollAllowingLate(pollRequest, onLate) : this.#pollOn(pollRequest, null);
    const chosen = await this.#chooser.choose([direct, ...detours.map((path) => this.#pollOn(pollRequest, path))]);
    if (chosen.outcome.kind !== "reply") return chosen.outcome;
    this.#isDetoured = chosen.index > 0;
    // If the direct request gets an equally good reply, the detour was merely faster and is not needed.
    void direct.then((outcome) => (this.#isDetoured &&= getRank({ outcome, index: 0 }) < getRank(chosen)));
    return chosen.outcome;
  }

  /** Whether the last reply came only through a detour. The next poll then uses the detours from the start. */
  get isDetoured(): boolean {
    return this.#isDetoured;
  }

  /**
   * Polls directly. At the timeout it resolves, so that the next poll does not wait for a connection that may be dead.
   * But the request stays open, so that a slow coordinator's reply still reaches `onLate`.
   */
  #pollAllowingLate(pollRequest: PollRequest, onLate: OnLate): Promise<PollOutcome> {
    const timeoutMs = this.#timeoutOn(null);
    return new Promise((resolve) => {
      let isLate = false;
      const timer = setTimeout(() => {
        isLate = true;
        resolve({ kind: "unreachable", cause: "timeout", detail: "no whole answer in time" });
      }, timeoutMs);
      void this.#pollOn(pollRequest, null, Math.max(timeoutMs, LATE_REPLY_TIMEOUT_MS)).then((outcome) => {
        clearTimeout(timer);
        return isLate && outcome.kind === "reply" ? onLate({ ...outcome, isLate: true }) : resolve(outcome);
      });
    });
  }

  #timeoutOn(detour: Detour | null): number {
    const isConnected = detour === null && Object.keys(this.#agent.freeSockets).length > 0;
    return this.#timeoutMs * (isConnected ? 1 : NEW_CONNECTION_FACTOR);
  }

  async #pollOn(
    pollRequest: PollRequest,
    detour: Detour | null,
    timeoutMs = this.#timeoutOn(detour),
  ): Promise<PollOutcome> {
    try {
      const response = await this.#post(pollRequest.text, detour, timeoutMs);
      if (response.status !== 200) return parseRefusal(response, { ...pollRequest, token: this.#token });
      return { kind: "reply", reply: parseReply(response, { ...pollRequest, token: this.#token }) };
    } catch (error) {
      return { kind: "unreachable", cause: classifyFailure(error), detail: describeFailure(error) };
    }
  }

  close(): void {
    this.#agent.destroy();
  }

  /** The peer only relays bytes. TLS runs end to end to the coordinator, so the peer cannot read them. */
  async #connectThrough(detour: Detour, signal: AbortSignal): Promise<Socket> {
    const tunnel = await detour(signal);
    return this.#route.url.protocol === "https:" ? startTlsClient(tunnel, this.#route, { signal }) : tunnel;
  }

  async #post(text: string, detour: Detour | null, timeoutMs: number): Promise<RawPollResponse> {
    const send = this.#route.url.protocol === "https:" ? httpsRequest : httpRequest;
    const headers = {
      authorization: `Bearer ${this.#token}`,
      "user-agent": USER_AGENT.agent,
      "content-type": "application/json",
      "content-length": Buffer.byteLength(text),
    };
    const deadline = new Deadline(timeoutMs);
    const socket = detour ? await this.#connectThrough(detour, AbortSignal.timeout(timeoutMs)) : null;
    const transport = socket === null ? { agent: this.#agent } : { createConnection: () => socket };
    return new Promise((resolve, reject) => {
      const request = send({ ...this.#address, method: "POST", ...transport, headers }, (response) => {
        readBody(response, MAX_REPLY_BYTES)
          .then((body) => {
            if (body === null) throw new BadAnswer("too-large", `more than ${MAX_REPLY_BYTES} bytes`);
            socket?.destroy();
            return resolve(toRawResponse(response, body));
          })
          .catch(reject);
      });
      // No upgrade was requested, so the upgraded connection is closed without reading from it.
      request.on("upgrade", (response, upgraded) => {
        upgraded.destroy();
        resolve(toRawResponse(response, ""));
      });
      request.on("error", reject);
      giveUpAfter(request, deadline.remainingMs, reject);
      // A connection can end without an error event, and the agent sends no other poll until this one settles.
      rejectOnClose(request, (error) => {
        socket?.destroy();
        reject(new BadAnswer("hung-up", error.message));
      });
      request.end(text);
    });
  }
}

/** The outcome of a poll on one path, and the index of that path. */
interface PathOutcome {
  outcome: PollOutcome;
  index: number;
}

/**
 * Chooses among the outcomes of a poll that was sent on several paths. The paths may lead to different coordinators.
 * The one that took over last has the highest installation number, and must win even if another replies faster. So the
 * highest number of any reply is remembered, even of one that came too late, and the next poll waits for a reply with
 * that number. Spec: ALONE-5, ONE-2
 */
export class ReplyChooser {
  #highest = 0;

  /**
   * Returns the first reply whose installation number is at least the highest seen. If none comes, returns the reply
   * with the highest number, or without any reply the first path's outcome.
   */
  async choose(paths: readonly Promise<PollOutcome>[]): Promise<PathOutcome> {
    const arrivals = paths.map(async (path, index) => ({ outcome: await path, index }));
    try {
      return await Promise.any(arrivals.map(async (arrival) => this.#unlessOutranked(await arrival)));
    } catch {
      const best = (await Promise.all(arrivals)).reduce((a, b) => (getRank(b) > getRank(a) ? b : a));
      this.#highest = Math.max(0, getRank(best));
      return best;
    }
  }

  #unlessOutranked(arrival: PathOutcome): PathOutcome {
    if (getRank(arrival) < this.#highest) throw new Error("outranked");
    this.#highest = getRank(arrival);
    return arrival;
  }
}

/**
 * Returns the installation number of the coordinator that replied, which grows with each takeover. Returns -1 if there
 * was no reply.
 */
function getRank({ outcome }: PathOutcome): number {
  return outcome.kind === "reply" ? (outcome.reply.installation?.number ?? 0) : -1;
}

function toRawResponse({ statusCode = 0, headers }: IncomingMessage, body: string): RawPollResponse {
  return { status: statusCode, body, headers: { get: (name) => headers[name]?.toString() } };
}

/**
 * Verifies and parses the reply. Throws a BadAnswer if the response is not a valid reply to this poll.
 * Spec: POLL-3, POLL-5
 */
function parseReply(
  { body, headers }: RawPollResponse,
  { poll, text, token }: { poll: Poll; text: string; token: string },
): Reply {
  // The signature comes first, so that no stranger's bytes reach the parser of this process, which runs as root.
  const signature = headers.get(REPLY_SIGNATURE_HEADER);
  if (!signature) throw new BadAnswer("not-a-reply", "no signature");
  if (!isSignedWith(token, buildSignedReplyText(text, body), signature))
    throw new BadAnswer("unsigned", "the signature is not of this answer");
  const { success, data: reply } = zReply.safeParse(parseJson(body));
  if (!success) throw new BadAnswer("not-a-reply", "the answer is not of the protocol");
  if (reply.protocol < OLDEST_PROTOCOL_VERSION || reply.protocol > PROTOCOL_VERSION) {
    throw new BadAnswer("other-protocol", `version ${reply.protocol}`);
  }
  if (reply.answersSeq !== poll.seq) {
    throw new BadAnswer("other-poll", `it answers poll ${reply.answersSeq}, and this was ${poll.seq}`);
  }
  return reply;
}

/** Whether `signature` is the HMAC of `signed` under this agent's token. Spec: NET-1 */
function isSignedWith(token: string, signed: string, signature: string): boolean {
  const expected = createHmac("sha256", token).update(signed).digest();
  const given = Buffer.from(signature, "base64url");
  return given.length === expected.length && timingSafeEqual(given, expected);
}

/**
 * Classifies a response other than 200. The coordinator's own refusals carry a `code`, while other responses have only
 * a status. Spec: POLL-5
 */
function parseRefusal(
  { status, body, headers }: RawPollResponse,
  { text, token }: { text: string; token: string },
): PollOutcome {
  const { code, detail, coordinator: named, fenceOrder } = (parseJson(body) ?? {}) as Record<string, unknown>;
  if (typeof code === "string") {
    const coordinator = named === undefined ? undefined : zAddress.safeParse(named).data;
    const mustFence =
      typeof fenceOrder === "string" && isSignedWith(token, buildSignedFenceOrderText(text), fenceOrder);
    return {
      kind: "problem",
      status,
      code,
      detail: typeof detail === "string" ? detail : "",
      ...(coordinator && { coordinator }),
      ...(mustFence && { mustFence }),
    };
  }
  const problem = explainCloudflareResponse({ status, headers }, body);
  if (problem) {
    const cause = problem.kind === "account-limit" ? problem.kind : "cloudflare";
    return { kind: "unreachable", cause, detail: problem.detail, remedy: problem.remedy };
  }
  const location = headers.get("location");
  if (location) return { kind: "unreachable", cause: "redirected", detail: `HTTP ${status} to ${location}` };
  return { kind: "unreachable", cause: "status", detail: `HTTP ${status}` };
}

function parseJson(text: string): unknown {
  try {
    return JSON.parse(text);
  } catch {
    return null;
  }
}
