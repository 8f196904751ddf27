/** The live stream of events: whole across reconnections, ended in time, and bounded in number. */
import { runInDurableObject } from "cloudflare:test";
import { createParser, type EventSourceMessage } from "eventsource-parser";
import { describe, expect, vi } from "vitest";
import { type EventLine, type Events, type Status, type TokenCreated, zStatus } from "#shared/protocol/api.ts";
import { it } from "./fixtures.ts";
import { ADMIN, ask, createService, isWhole, killPrimary, refusedWith, roundsUntil, stub } from "./service.ts";

const STREAM = "/v1/dataservices/alpha/events/stream";
const MAX_STREAMS = 50;
const HEARTBEAT_MS = 15_000;

/** An open stream and what has come of it. */
class Reader {
  readonly events: EventLine[] = [];
  readonly statuses: Status[] = [];
  comments = 0;
  /** How it came to its end; null while it is open. */
  end: "complete" | "broken" | null = null;
  readonly #reader: ReadableStreamDefaultReader<Uint8Array>;

  constructor(response: Response) {
    if (!response.ok || !response.body) throw new Error(`no stream: ${response.status}`);
    this.#reader = response.body.getReader();
    void this.#read();
  }

  static async open(token = ADMIN, lastId?: number): Promise<Reader> {
    return new Reader(await openStream(token, lastId));
  }

  get ids(): number[] {
    return this.events.map(({ id }) => id);
  }

  close(): Promise<void> {
    return this.#reader.cancel();
  }

  async #read(): Promise<void> {
    const decoder = new TextDecoder();
    const parser = createParser({
      onEvent: (message) =>
        message.event === "status"
          ? this.statuses.push(zStatus.parse(JSON.parse(message.data)))
          : this.events.push(eventOf(message)),
      onComment: () => (this.comments += 1),
    });
    try {
      for (;;) {
        const { done, value } = await this.#reader.read();
        if (done) break;
        parser.feed(decoder.decode(value, { stream: true }));
      }
      this.end = "complete";
    } catch {
      this.end = "broken";
    }
  }
}

function eventOf({ id, data }: EventSourceMessage): EventLine {
  const event = JSON.parse(data) as EventLine;
  if (id !== String(event.id)) throw new Error(`event ${event.id} has the id ${id}`);
  return event;
}

function openStream(token = ADMIN, lastId?: number | string): Promise<Response> {
  return ask(STREAM, { token, ...(lastId === undefined ? {} : { headers: { "Last-Event-ID": String(lastId) } }) });
}

async function logged(): Promise<EventLine[]> {
  return (await (await ask("/v1/dataservices/alpha/events?limit=1000")).json<Events>()).events;
}

async function createToken(kind: "viewer" | "operator" = "viewer"): Promise<TokenCreated> {
  return (await ask("/v1/dataservices/alpha/tokens", { body: { kind } })).json<TokenCreated>();
}

describe("a stream of events", () => {
  it("has every event once, in order, across interruptions and a failover", async ({ service }) => {
    const first = await Reader.open();
    await expect.poll(() => first.events.length).toBe((await logged()).length);
    await first.close();
    killPrimary(service);
    await roundsUntil(service, () => isWhole(2, ["db1"]));
    const second = await Reader.open(ADMIN, first.ids.at(-1));
    const kinds = () => second.events.map(({ kind }) => kind);
    await expect.poll(kinds).toContain("failover-completed");
    await createToken();
    await expect.poll(kinds).toContain("token-created");
    expect([...first.events, ...second.events]).toEqual(await logged());
    await second.close();
  });

  it("starts from the beginning if Last-Event-ID is beyond the end of the log", async () => {
    await createService();
    const reader = await Reader.open(ADMIN, 1_000_000);
    await expect.poll(() => reader.events).toEqual(await logged());
    await reader.close();
  });

  // Spec: TOKEN-1
  it("ends when its token is revoked, and continues for the others", async () => {
    await createService();
    const { id, token } = await createToken();
    const [revoked, other] = [await Reader.open(token), await Reader.open()];
    await expect.poll(() => revoked.events.length).toBe((await logged()).length);
    await ask(`/v1/dataservices/alpha/tokens/${id}`, { method: "DELETE" });
    await expect.poll(() => revoked.end).toBe("complete");
    expect(revoked.events.at(-1)?.kind).toBe("token-created");
    await expect.poll(() => other.events.at(-1)?.kind).toBe("token-revoked");
    await refusedWith(await openStream(token, 1), "unauthorized");
    await other.close();
  });

  // Spec: TOKEN-1
  it("is forbidden to an agent's token", async ({ service }) => {
    await refusedWith(await openStream(service.tokens["db1"]), "forbidden");
  });

  it("refuses a Last-Event-ID that is not a number", async () => {
    await createService();
    expect(await refusedWith(await openStream(ADMIN, "yesterday"), "invalid-request")).toContain("last-event-id");
  });

  it("ends when its dataservice is deleted", async () => {
    await createService();
    const reader = await Reader.open();
    await ask("/v1/dataservices/alpha?confirm=alpha&force=true", { method: "DELETE" });
    await expect.poll(() => reader.end).toBe("complete");
  });

  it("that is the oldest is closed when a new one exceeds the limit of open streams, and its client can resume", async () => {
    await createService();
    const readers: Reader[] = [];
    for (let count = 0; count <= MAX_STREAMS; count += 1) readers.push(await Reader.open());
    await expect.poll(() => readers.filter(({ end }) => end !== null)).toEqual([readers[0]]);
    const next = await Reader.open(ADMIN, readers[0]?.ids.at(-1));
    await createToken();
    await expect.poll(() => next.events.map(({ kind }) => kind)).toEqual(["token-created"]);
    await Promise.all([...readers.slice(1), next].map((reader) => reader.close()));
  });

  // Spec: TOKEN-1
  it("includes the status every 2 s if the client asks for it, and ends when the client's token is revoked", async () => {
    await createService();
    const { id, token } = await createToken();
    vi.useFakeTimers({ toFake: ["Date", "setTimeout", "clearTimeout"] });
    const reader = new Reader(await ask(`${STREAM}?status=true&accepts=true`, { token }));
    await vi.waitFor(() => expect(reader.events.at(-1)?.kind).toBe("token-created"));
    for (let count = 1; count <= 2; count += 1) {
      await runInDurableObject(stub(), () => vi.advanceTimersByTimeAsync(2_000));
      await vi.waitFor(() => expect(reader.statuses).toHaveLength(count));
    }
    expect(reader.statuses[1]).toMatchObject({ dataservice: "alpha", accepts: expect.any(Array) });
    await ask(`/v1/dataservices/alpha/tokens/${id}`, { method: "DELETE" });
    await vi.waitFor(() => expect(reader.end).toBe("complete"));
    expect(reader.statuses).toHaveLength(2);
  });

  it("has heartbeats, and ends when nothing happens for a minute", async () => {
    await createService();
    vi.useFakeTimers({ toFake: ["Date", "setTimeout", "clearTimeout"] });
    const reader = await Reader.open();
    for (let count = 1; count <= 4; count += 1) {
      // A timer of the object runs in the object.
      await runInDurableObject(stub(), () => vi.advanceTimersByTimeAsync(HEARTBEAT_MS));
      await vi.waitFor(() => expect(reader.comments).toBe(count));
    }
    await vi.waitFor(() => expect(reader.end).toBe("complete"));
  });
});
