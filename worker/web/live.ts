/**
 * Keeps the status page's data for one dataservice up to date while the page is visible. At rest the event stream
 * brings the status too, so the page requests it only after an event, and while the stream does not work.
 */
import { computePauseMs } from "#shared/domain/pauses.ts";
import type { EventLine, Sample, Status } from "#shared/protocol/api.ts";
import { followEvents, STREAMED_STATUS_TIMEOUT_MS } from "#shared/protocol/follow-events.ts";
import { buildSample } from "#shared/protocol/sample.ts";
import { describeApiError, isTokenRefused, type Api } from "./api.ts";
import { isPrimaryChanging } from "./actions.ts";

/**
 * The shortest pauses between two requests for the status: while clients may be waiting, and otherwise. They grow while
 * there is no event and the visitor does nothing.
 */
const BUSY_POLL_MS = 400;
const IDLE_POLL_MS = STREAMED_STATUS_TIMEOUT_MS;
const MAX_POLL_MS = 60_000;
/** If a request takes this long and the status is overdue, the page says that what it shows is old. */
const SLOW_RESPONSE_MS = 1_000;
/** This many events are fetched at first, and with each request for older ones. */
const EVENTS_PAGE = 1_000;
/** The time range of the charts. */
const SAMPLES_KEPT_MS = 3_600_000;
/**
 * The minimum time between two samples. Over a shorter interval, the positions that agents report say little about how
 * fast the log grows.
 */
const SAMPLE_EVERY_MS = 5_000;

export interface Snapshot {
  status: Status | null;
  /** When the status was received; null before the first one. */
  receivedWallMs: number | null;
  /** Why the last request failed, or null if it succeeded. */
  errorText: string | null;
  /** Whether the next status may be long in coming, because the stream has not worked for a while. */
  isDelayed: boolean;
  /** Oldest first. */
  events: EventLine[];
  /** Whether the coordinator may have events from before these. */
  hasOlder: boolean;
  /** Oldest first. */
  samples: Sample[];
}

export const EMPTY_SNAPSHOT: Snapshot = {
  status: null,
  receivedWallMs: null,
  errorText: null,
  isDelayed: false,
  events: [],
  hasOlder: false,
  samples: [],
};

export class LiveDataservice {
  readonly #api: Api;
  readonly #service: string;
  readonly #onChanged: (snapshot: Snapshot) => void;
  /** Called when the token is no longer valid. */
  readonly #onRefused: (reason: string) => void;
  #snapshot: Snapshot = EMPTY_SNAPSHOT;
  /** Aborts all running requests. It is null while the page is hidden. */
  #session: AbortController | null = null;
  #timer: ReturnType<typeof setTimeout> | undefined;
  #isFetching = false;
  #mustRefetch = false;
  /** When the pauses were last made short again, by `performance.now()`. */
  #quietSinceMs = 0;

  constructor(
    { api, service }: { api: Api; service: string },
    on: { changed: (snapshot: Snapshot) => void; refused: (reason: string) => void },
  ) {
    this.#api = api;
    this.#service = service;
    this.#onChanged = on.changed;
    this.#onRefused = on.refused;
  }

  start(): void {
    if (this.#session) return;
    this.#session = new AbortController();
    this.refresh();
    void this.#fetchSamples();
    void this.#follow(this.#session.signal);
  }

  /** Fetches the status at once, and makes the pauses short again. */
  refresh(): void {
    this.#quietSinceMs = performance.now();
    void this.#fetchStatus();
  }

  /** Stops all requests, because an open stream keeps the coordinator's Durable Object active, which is billed. */
  stop(): void {
    this.#session?.abort();
    this.#session = null;
    clearTimeout(this.#timer);
  }

  /** Fetches events from before those that are shown. */
  async loadOlder(): Promise<void> {
    const oldest = this.#snapshot.events[0]?.id ?? 1;
    const after = Math.max(0, oldest - 1 - EVENTS_PAGE);
    try {
      const page = await this.#api.events(this.#service, after, EVENTS_PAGE);
      const older = page.events.filter(({ id }) => id < oldest);
      this.#update({ events: [...older, ...this.#snapshot.events], hasOlder: older.length > 0 && after > 0 });
    } catch (error) {
      this.#fail(error);
    }
  }

  /**
   * Fetches the status. At most one request runs at a time, and a call during a request causes another one after it.
   */
  async #fetchStatus(): Promise<void> {
    if (!this.#session) return;
    if (this.#isFetching) {
      this.#mustRefetch = true;
      return;
    }
    clearTimeout(this.#timer);
    this.#isFetching = true;
    this.#mustRefetch = false;
    const before = this.#snapshot;
    const slow = setTimeout(() => {
      if (Date.now() - (this.#snapshot.receivedWallMs ?? Infinity) < STREAMED_STATUS_TIMEOUT_MS) return;
      this.#update({ errorText: this.#snapshot.errorText ?? "Waiting for the coordinator…" });
    }, SLOW_RESPONSE_MS);
    try {
      const status = await this.#api.status(this.#service, true);
      // The stream may have brought a newer one meanwhile.
      if (this.#snapshot.status === before.status || !this.#isOlder(status)) this.#show(status);
      if (before.isDelayed) this.#catchUp(before);
    } catch (error) {
      this.#fail(error);
    } finally {
      clearTimeout(slow);
      this.#isFetching = false;
    }
    const { status, errorText } = this.#snapshot;
    const isBusy = errorText !== null || status === null || status.primary === null || isPrimaryChanging(status);
    const minMs = isBusy ? BUSY_POLL_MS : IDLE_POLL_MS;
    this.#fetchAfter(
      this.#mustRefetch ? 0 : computePauseMs(performance.now() - this.#quietSinceMs, minMs, MAX_POLL_MS),
    );
  }

  /** After a long pause, fills the gap in the charts. After an outage, it also opens the stream without further delay. */
  #catchUp({ errorText }: Snapshot): void {
    if (!this.#session) return;
    if (errorText === null) return void this.#fetchSamples();
    this.stop();
    this.start();
  }

  #fetchAfter(ms: number): void {
    clearTimeout(this.#timer);
    if (!this.#session) return;
    this.#timer = setTimeout(() => void this.#fetchStatus(), ms);
    const isDelayed = ms > STREAMED_STATUS_TIMEOUT_MS;
    if (isDelayed !== this.#snapshot.isDelayed) this.#update({ isDelayed });
  }

  #onStreamedStatus(status: Status): void {
    // A proxy may have held it back. If instead the coordinator's clock was set back, the next request shows that.
    if (this.#isOlder(status)) return;
    this.#show(status);
    this.#quietSinceMs = performance.now();
    this.#fetchAfter(STREAMED_STATUS_TIMEOUT_MS);
  }

  #isOlder({ wallMs }: Status): boolean {
    return wallMs < (this.#snapshot.status?.wallMs ?? 0);
  }

  #show(status: Status): void {
    const samples = this.#samplesWith(buildSample(status));
    this.#update({ status, receivedWallMs: Date.now(), errorText: null, samples });
  }

  #samplesWith(sample: Sample): Sample[] {
    const { samples } = this.#snapshot;
    const sinceMs = sample.wallMs - (samples.at(-1)?.wallMs ?? -Infinity);
    if (Math.abs(sinceMs) < SAMPLE_EVERY_MS) return samples;
    // A negative difference means that the coordinator's clock was set back, so the earlier samples have later times
    // and are dropped.
    return sinceMs < 0 ? [sample] : keepRecent([...samples, sample]);
  }

  /** Fetches the samples from before the page was opened, or from while it was hidden. */
  async #fetchSamples(): Promise<void> {
    try {
      const { samples } = await this.#api.samples(this.#service);
      // Local samples that are too close to the fetched ones are dropped, because two samples of the same poll would
      // show no writes.
      const next = (samples.at(-1)?.wallMs ?? 0) + SAMPLE_EVERY_MS;
      this.#update({
        samples: keepRecent([...samples, ...this.#snapshot.samples.filter(({ wallMs }) => wallMs >= next)]),
      });
    } catch {
      // Without the stored samples, the charts begin at the present. No error is shown here, because the status request
      // shows one if it fails too.
    }
  }

  async #follow(signal: AbortSignal, startedMs = performance.now()): Promise<void> {
    const onStatus = (status: unknown): void => this.#onStreamedStatus(status as Status);
    const log = { ...this.#api.eventLog(this.#service, signal), onStatus };
    try {
      for await (const events of followEvents(log, await this.#firstEvent())) {
        if (signal.aborted) return;
        const known = this.#snapshot.events;
        // Ids that are smaller than before belong to a new event log.
        const isNewLog = (events[0]?.id ?? Infinity) <= (known.at(-1)?.id ?? 0);
        this.#update({ events: isNewLog ? events : [...known, ...events] });
        this.refresh();
      }
    } catch (error) {
      if (signal.aborted) return;
      this.#fail(error);
      // `followEvents` reconnects by itself, so what failed was the request for the starting point.
      const pauseMs = computePauseMs(performance.now() - startedMs, BUSY_POLL_MS, MAX_POLL_MS);
      setTimeout(() => void (signal.aborted || this.#follow(signal, startedMs)), pauseMs);
    }
  }

  /** Returns the id after which to fetch events. */
  async #firstEvent(): Promise<number> {
    const seen = this.#snapshot.events.at(-1)?.id;
    if (seen !== undefined) return seen;
    const { last } = await this.#api.events(this.#service, Number.MAX_SAFE_INTEGER, 1);
    const first = Math.max(0, last - EVENTS_PAGE);
    this.#update({ hasOlder: first > 0 });
    return first;
  }

  #fail(error: unknown): void {
    if (isTokenRefused(error)) {
      this.stop();
      this.#onRefused(error.message);
    } else this.#update({ errorText: describeApiError(error) });
  }

  #update(change: Partial<Snapshot>): void {
    this.#snapshot = { ...this.#snapshot, ...change };
    // The view is notified only while the page is active. Otherwise a late response would make Hono re-render a view
    // that the visitor has left.
    if (this.#session) this.#onChanged(this.#snapshot);
  }
}

function keepRecent(samples: Sample[]): Sample[] {
  const since = (samples.at(-1)?.wallMs ?? 0) - SAMPLES_KEPT_MS;
  return samples.filter(({ wallMs }) => wallMs > since);
}
