/** The clients and the probe of every measured run, and the measurements that all runs share. */
import type { EventLine, Status } from "#shared/protocol/api.ts";
import type { WritingClients } from "../clients.ts";
import { DATASERVICE, type RealCluster } from "../cluster.ts";
import { byServer, dualWrites, errorsOpened, lostNumbers, outageMs, roundToTenths, type Ack } from "../figures.ts";
import type { Probe } from "../probe.ts";
import type { TimelineEntry } from "./timeline.ts";
import { notYet, until } from "../until.ts";

export interface Actors {
  cluster: RealCluster;
  clients: WritingClients;
  /** Null if the probe's direct writes to the servers would distort the measurement. */
  probe: Probe | null;
}

/** The state of the dataservice before the fault or command. */
export interface Baseline {
  before: Status;
  primary: string;
  /** The port of the primary's server. */
  server: number;
  /** The number of the newest event. */
  lastEvent: number;
}

/** One moment on two clocks: the clients' monotonic clock, and the wall clock of the coordinator's events. */
export interface Moment {
  atMs: number;
  wallMs: number;
}

/** The figures of every run. */
export interface CommonFigures {
  acked: number;
  lost: number;
  dualWriters: number;
  clientErrors: number;
}

export interface RunSummary {
  figures: CommonFigures;
  events: EventLine[];
  /** The errors of connections that clients opened since the fault or command. */
  errors: string[];
}

const WARM_UP_ACKS = 300;
const SETTLED_ACKS = 100;
const WARM_UP_MS = 30_000;
const NEW_WRITES_MS = 60_000;
const POLL_EVERY_MS = 10;

/** Waits until the clients write steadily and all members are ONLINE. */
export async function untilSteady({ cluster, clients }: Actors): Promise<Baseline> {
  await untilAcks("the clients' first writes", { count: WARM_UP_ACKS, deadlineMs: WARM_UP_MS }, () => clients.ackCount);
  const before = await cluster.untilOnline();
  const primary = before.primary ?? "";
  const { last } = await cluster.client.events(DATASERVICE, Number.MAX_SAFE_INTEGER);
  return { before, primary, server: cluster.host(primary).plan.server?.member.port ?? 0, lastEvent: last };
}

export function now(): Moment {
  return { atMs: performance.now(), wallMs: Date.now() };
}

/** Waits until servers other than `oldServer` have acknowledged SETTLED_ACKS writes of each client. */
export async function untilWritesElsewhere({ clients }: Actors, oldServer: number): Promise<void> {
  for (const [who, acks] of [
    ["the client with a connection for each write", clients.perWrite.acks],
    ["the client that keeps its connection", clients.kept.acks],
  ] as const) {
    await untilAcks(
      `writes on another server by ${who}`,
      { count: SETTLED_ACKS, deadlineMs: NEW_WRITES_MS },
      () => acks.filter(({ server }) => server !== oldServer).length,
    );
  }
}

/** Waits until SETTLED_ACKS writes sent after `sinceMs` have been acknowledged, by any server. */
export function untilWritesSince({ clients }: Actors, sinceMs: number): Promise<number> {
  return untilAcks(
    "writes continue",
    { count: SETTLED_ACKS, deadlineMs: NEW_WRITES_MS },
    () => clients.perWrite.acks.filter(({ sentAtMs }) => sentAtMs >= sinceMs).length,
  );
}

function untilAcks(
  what: string,
  { count, deadlineMs }: { count: number; deadlineMs: number },
  countAcks: () => number,
): Promise<number> {
  return until(what, { deadlineMs, everyMs: POLL_EVERY_MS }, () => {
    const seen = countAcks();
    return seen >= count ? seen : notYet(`${seen} of ${count} are acknowledged`);
  });
}

/** Stops the clients and the probe, and computes the figures. The dataservice must have a primary. */
export async function finishRun(actors: Actors, baseline: Baseline, began: Moment): Promise<RunSummary> {
  const { cluster, clients, probe } = actors;
  await clients.stop();
  await probe?.stop();
  const present = await clients.present();
  const acks = allAcks(actors);
  const errors = errorsOpened([...clients.perWrite.errors, ...clients.kept.errors], { sinceMs: began.atMs });
  const { events } = await cluster.client.events(DATASERVICE, baseline.lastEvent);
  return {
    figures: {
      acked: acks.length,
      lost: lostNumbers(acks, present).length,
      dualWriters: dualWrites(byServer(acks)).length + (probe?.dualWrites().length ?? 0),
      clientErrors: errors.length,
    },
    events,
    errors: [...new Set(errors.map(({ message }) => message))],
  };
}

/** The result of one scenario. */
export interface Measured<Extras> {
  figures: { outageMs: number } & CommonFigures & Extras;
  before: Status;
  after: Status;
  timeline: TimelineEntry[];
  /** The errors of connections that clients opened since the fault or command. */
  errors: string[];
}

/** How long the client that connects for each write got no acknowledgement while the primary moved. */
export function movedOutageMs({ clients }: Actors, oldServer: number, faultAtMs?: number): number {
  return roundToTenths(outageMs(clients.perWrite.acks, oldServer, faultAtMs) ?? Number.NaN);
}

/**
 * Returns the timeline entry for the first write that another server acknowledged to the client that connects for each
 * write.
 */
export function firstAckElsewhere({ clients }: Actors, oldServer: number, began: Moment): TimelineEntry {
  const times = clients.perWrite.acks
    .filter(({ server }) => server !== oldServer)
    .map(({ ackedAtMs }) => ackedAtMs - began.atMs);
  return { afterMs: Math.min(...times), text: "the client's first acknowledged write" };
}

function allAcks({ clients }: Actors): Ack[] {
  return [...clients.perWrite.acks, ...clients.kept.acks];
}
