/**
 * One client from accept to close.
 *
 * `held` waits for a server. `opening` has dialled a server that has not answered yet. `session` belongs to one server
 * for good. `cancelling` takes a request to cancel a statement to the servers. `refusing` tells the client why it cannot
 * be served. Until the server's first byte has been passed on, the client's bytes are kept and another server can be
 * tried. After that the session depends on its destination: it pauses without a proof, and is cut when the destination is
 * superseded.
 */
import type { LookupFunction, Socket } from "node:net";
import type { MemberName } from "#shared/domain/names.ts";
import { Attempt, type AttemptOptions, KEEP_ALIVE_SOON_MS, resetServer } from "./attempt.ts";
import type { Carrier } from "./carrier/carrier.ts";
import { Flow } from "./flow.ts";
import { proxyHeader } from "./proxy-protocol.ts";
import type { ReadOnlyFilter, SessionEnds, WireProtocol } from "./protocol/wire-protocol.ts";
import type { Refusal } from "./refusal.ts";
import type { Destination, RouteChange } from "./route-rules.ts";

/** Whether servers are told the client's address by the PROXY protocol. A number: on this port of their hosts. */
export type SendProxy = boolean | number;

/** What a connection asks of the listener that accepted it, and reports to it. */
export interface ConnectionContext {
  protocol: WireProtocol;
  now: () => number;
  holdTimeoutMs: number;
  dialTimeoutMs: number;
  lookup: LookupFunction | undefined;
  sendProxy: SendProxy;
  /** The carrier to which a new session may be lent; null without one. */
  nextCarrier: () => Carrier | null;
  /** Where to dial now, without the members in `tried`; null when there is nothing to dial. */
  nextDestination: (tried: ReadonlySet<MemberName>) => Destination | null;
  /** The servers where a session of this port may be open now. */
  reachable: () => Destination[];
  /** Whether bytes may pass on this destination at this moment. */
  covers: (destination: Destination) => boolean;
  /** For how long from now on `covers` is true at least, unless a route arrives. */
  coveredForMs: (destination: Destination) => number;
  isSuperseded: (destination: Destination) => boolean;
  refusal: () => Refusal;
  /** A server could not be reached, or ended a session that its client had not ended. */
  failed: (member: MemberName, why: string) => void;
  /** No server runs on this destination. */
  foundDown: (destination: Destination) => void;
  /** A server ended a session in good order that had just begun: it has refused the login, or was killed at that moment. */
  endedEarly: () => void;
  openingBegan: (member: MemberName) => void;
  openingEnded: (member: MemberName) => void;
  /** How much longer this client may wait, after its hold time, because others are let in before it. */
  turnWaitMs: (connection: Connection) => number;
  /**
   * A client that dialled has its session, waits again or is gone: the next waiting clients may dial. `answerMs` is how long the server
   * took to answer it, and null if that did not.
   */
  turnEnded: (answerMs: number | null) => void;
  sessionBegan: (member: MemberName) => void;
  sessionEnded: (member: MemberName) => void;
  refused: () => void;
  closed: (connection: Connection) => void;
}

type Phase =
  /** `retry` is null while there is no server to dial: then only the next route starts an attempt. */
  | { kind: "held"; retry: NodeJS.Timeout | null }
  /** The first `sent` early bytes have gone to the server, changed by `filter`. */
  | {
      kind: "opening";
      destination: Destination;
      attempt: Attempt;
      sent: number;
      filter: ReadOnlyFilter | null;
      sinceMs: number;
    }
  | { kind: "session"; destination: Destination; server: Socket; up: Flow; down: Flow; sinceMs: number }
  /** For each server that has not dealt with the request yet, what ends the wait for it. */
  | { kind: "cancelling"; waits: Map<Destination, () => void> }
  | { kind: "refusing" }
  | { kind: "closed" };

const RETRY_MS = 100;
/** How long a login may take from the server's first answer on. */
const LOGIN_MS = 1_000;
/** More than any startup packet. A client that sends more before it is answered is not read until then. */
const EARLY_BYTES = 65_536;

export class Connection {
  readonly #client: Socket;
  readonly #context: ConnectionContext;
  /** For servers that expect the PROXY protocol; null for others. */
  readonly #proxyHeader: Buffer | null;
  #holdTimer: NodeJS.Timeout;
  #phase: Phase = { kind: "held", retry: null };
  #early: Buffer = Buffer.alloc(0);
  #isHoldOver = false;
  /** Members that have failed since the last pause: the next dial leaves them out. */
  readonly #tried = new Set<MemberName>();

  /**
   * Takes over `client`, which must allow half-open connections and must not have been read yet, but for the PROXY header in which a
   * load balancer has named the client.
   */
  constructor(client: Socket, context: ConnectionContext, received: Buffer | null = null) {
    this.#client = client;
    this.#context = context;
    this.#proxyHeader = context.sendProxy === false ? null : (received ?? proxyHeader(client));
    this.#holdTimer = setTimeout(this.#holdOver, context.holdTimeoutMs);
    client.on("error", ignoreError);
    client.once("close", this.#clientClosed);
    client.on("data", this.#earlyBytes);
    client.once("end", this.#earlyEnd);
    this.#dial();
  }

  get phase(): Phase["kind"] {
    return this.#phase.kind;
  }

  /** Whether the client has asked a server to let it in, and that has not answered yet. */
  get awaitsAnswer(): boolean {
    return this.#phase.kind === "opening" && this.#phase.sent > 0;
  }

  /** The server that is being opened or in use; null without one. */
  get destination(): Destination | null {
    const phase = this.#phase;
    return phase.kind === "opening" || phase.kind === "session" ? phase.destination : null;
  }

  /** A new route has arrived, or its proof runs longer. Spec: DOOR-3 */
  routeArrived(change: Exclude<RouteChange, "ignored">): void {
    const phase = this.#phase;
    switch (phase.kind) {
      case "held":
        if (change === "changed" || phase.retry === null) this.#dial();
        return;
      case "opening":
        if (this.#context.isSuperseded(phase.destination)) this.#dial();
        else this.#feed();
        return;
      case "session":
        if (this.#context.isSuperseded(phase.destination)) {
          this.destroy();
          return;
        }
        phase.up.advance();
        phase.down.advance();
        return;
      case "cancelling":
        for (const [destination, end] of phase.waits) if (this.#context.isSuperseded(destination)) end();
        return;
      case "refusing":
      case "closed":
    }
  }

  /** No proof came for the whole hold timeout: cuts a session, refuses a waiting client. Spec: DOOR-5 */
  proofStayedAway(): void {
    if (this.#phase.kind === "session") this.destroy();
    else if (this.#phase.kind === "opening") this.#refuse();
  }

  /** Refuses the connection if it is waiting for a server. */
  stopWaiting(): void {
    if (this.#phase.kind === "held" || this.#phase.kind === "opening") this.#refuse();
  }

  /** Ends both sides at once. Spec: DOOR-3 */
  destroy(): void {
    if (this.#phase.kind === "session") resetServer(this.#phase.server, this.#phase.up.hasForwarded);
    this.#client.destroy();
  }

  #dial(): void {
    if (this.#cancel()) return;
    this.#leavePhase();
    this.#tried.clear();
    const destination = this.#context.nextDestination(this.#tried);
    if (destination) {
      this.#open(destination);
      return;
    }
    this.#phase = { kind: "held", retry: null };
    if (this.#isHoldOver) this.#refuse();
  }

  #open(destination: Destination): void {
    const attempt = this.#attempt(destination, {
      onConnected: () => this.#feed(),
      onAnswer: () => this.#feed(),
      onFailed: (why, isDown) => {
        if (isDown) this.#context.foundDown(destination);
        this.#attemptFailed(destination.target.member, why);
      },
    });
    const filter = destination.isFallback ? this.#context.protocol.readOnly(this.#ends()) : null;
    this.#phase = { kind: "opening", destination, attempt, sent: 0, filter, sinceMs: this.#context.now() };
    this.#context.openingBegan(destination.target.member);
  }

  #ends(): SessionEnds {
    return {
      wakeClient: () => {
        if (this.#phase.kind === "session") this.#phase.up.wake();
      },
      refuse: (error) => {
        this.#client.write(error);
        this.#client.destroySoon();
      },
    };
  }

  #attempt({ target }: Destination, events: Pick<AttemptOptions, "onConnected" | "onAnswer" | "onFailed">): Attempt {
    const { sendProxy, dialTimeoutMs, lookup, protocol } = this.#context;
    return new Attempt({
      target: typeof sendProxy === "number" ? { ...target, port: sendProxy } : target,
      proxyHeader: this.#proxyHeader,
      dialTimeoutMs,
      lookup,
      protocol,
      ...events,
    });
  }

  /**
   * Takes the client's request to cancel a statement to every server that may have the session. Only the right one knows its key, and
   * the others ignore it. Returns false if the client asks for something else, or if no server can be reached now.
   * Spec: DOOR-4
   */
  #cancel(): boolean {
    if (!this.#context.protocol.isCancel(this.#early)) return false;
    const destinations = this.#context.reachable();
    if (destinations.length === 0) return false;
    this.#leavePhase();
    this.#stopReadingEarly();
    const waits = new Map<Destination, () => void>();
    this.#phase = { kind: "cancelling", waits };
    for (const destination of destinations) {
      // A server closes the connection when it has cancelled. Drivers wait for that, so that the request cannot hit their next statement.
      const end = (): void => {
        attempt.abandon();
        waits.delete(destination);
        if (waits.size === 0) this.#client.destroySoon();
      };
      const ask = (): void => (this.#context.covers(destination) ? attempt.write(this.#early) : end());
      const attempt = this.#attempt(destination, { onConnected: ask, onAnswer: end, onFailed: end });
      waits.set(destination, end);
    }
    return true;
  }

  /** Tries another server at once. Only when all have failed does the client wait a moment. */
  #attemptFailed(member: MemberName, why: string): void {
    this.#phase = { kind: "held", retry: null };
    this.#context.openingEnded(member);
    this.#context.failed(member, why);
    this.#tried.add(member);
    const next = this.#isHoldOver ? null : this.#context.nextDestination(this.#tried);
    if (next) {
      this.#open(next);
      return;
    }
    this.#phase = { kind: "held", retry: setTimeout(() => this.#dial(), RETRY_MS) };
    this.#context.turnEnded(null);
    if (this.#isHoldOver) this.#refuse();
  }

  /** Advances an opening as far as the proof, the client's bytes and the server's answer allow. Spec: DOOR-4 */
  #feed(): void {
    if (this.#cancel()) return;
    const phase = this.#phase;
    if (phase.kind !== "opening" || !phase.attempt.isConnected || !this.#context.covers(phase.destination)) return;
    const resendable = this.#context.protocol.resendable(this.#early);
    if (phase.attempt.hasAnswered || resendable === "never") {
      this.#beginSession(phase);
      return;
    }
    if (resendable === phase.sent) return;
    const bytes = this.#early.subarray(phase.sent, resendable);
    phase.attempt.write(phase.filter?.toServer(bytes) ?? bytes);
    phase.sent = resendable;
  }

  /** Spec: DOOR-2 */
  #beginSession({ destination, attempt, sent, filter, sinceMs: dialledMs }: Extract<Phase, { kind: "opening" }>): void {
    clearTimeout(this.#holdTimer);
    this.#stopReadingEarly();
    const client = this.#client;
    const { server, answer } = attempt.handOver();
    server.on("error", ignoreError);
    const mayForward = (): boolean => this.#context.covers(destination);
    const { toServer, toClient, isHolding } = filter ?? {};
    const greeting = toClient?.(answer) ?? answer;
    const unsent = this.#early.subarray(sent);
    const first = toServer?.(unsent) ?? unsent;
    const { nextCarrier, coveredForMs } = this.#context;
    const carrier = nextCarrier();
    const rules = { mayForward, lending: carrier && { carrier, provedForMs: () => coveredForMs(destination) } };
    const up = new Flow({ source: client, destination: server, first, edit: toServer, isHolding, ...rules });
    const down = new Flow({ source: server, destination: client, first: greeting, edit: toClient, ...rules });
    this.#early = Buffer.alloc(0);
    const sinceMs = this.#context.now();
    const session = { kind: "session", destination, server, up, down, sinceMs } as const;
    this.#phase = session;
    client.once("end", () => server.setKeepAlive(true, KEEP_ALIVE_SOON_MS));
    server.once("end", () => this.#serverEnded(session));
    server.once("close", (hadError) => this.#serverClosed(session, hadError));
    this.#context.openingEnded(destination.target.member);
    this.#context.sessionBegan(destination.target.member);
    this.#context.turnEnded(sinceMs - dialledMs);
    up.advance();
    down.advance();
  }

  /**
   * The server has closed in good order. The kernel does that for a killed server, too. After a refused login the server is well, but the
   * connector cannot read the refusal behind TLS. So it judges by the session's age. If a server is killed during a login, everybody else
   * notices at once: older sessions, and whoever connects next.
   */
  #serverEnded(session: Extract<Phase, { kind: "session" }>): void {
    if (!this.#isWithoutSql(session)) return;
    if (this.#context.now() - session.sinceMs < LOGIN_MS) this.#context.endedEarly();
    else this.#context.failed(session.destination.target.member, "closed by the server");
  }

  /** If the server ends a session after it has sent data, and the client did not end it, the server may have failed. */
  #isWithoutSql({ down }: Extract<Phase, { kind: "session" }>): boolean {
    return !this.#client.readableEnded && !this.#client.destroyed && down.hasForwarded;
  }

  #serverClosed(session: Extract<Phase, { kind: "session" }>, hadError: boolean): void {
    // What a client still sends to a server that has closed is answered with a reset, which says nothing new.
    const wasReset = hadError && !session.server.readableEnded;
    if (wasReset && this.#isWithoutSql(session))
      this.#context.failed(session.destination.target.member, "reset by the server");
    if (hadError || !session.server.readableEnded) this.#client.destroy();
    this.#closeIfDone();
  }

  readonly #clientClosed = (hadError: boolean): void => {
    clearTimeout(this.#holdTimer);
    const phase = this.#phase;
    if (phase.kind === "session" && (hadError || !this.#client.readableEnded)) phase.server.destroy();
    this.#closeIfDone();
  };

  #closeIfDone(): void {
    const phase = this.#phase;
    if (phase.kind === "closed" || !this.#client.closed) return;
    if (phase.kind === "session") {
      if (!phase.server.closed) return;
      this.#context.sessionEnded(phase.destination.target.member);
    }
    this.#leavePhase();
    this.#phase = { kind: "closed" };
    this.#context.closed(this);
  }

  readonly #earlyBytes = (chunk: Buffer): void => {
    this.#early = Buffer.concat([this.#early, chunk]);
    if (this.#early.length >= EARLY_BYTES) this.#client.pause();
    this.#feed();
  };

  /** A client that closes before it was answered has given up, unless what it sent needs no answer. */
  readonly #earlyEnd = (): void => {
    if (this.#context.protocol.resendable(this.#early) !== "never") this.#client.destroy();
  };

  #stopReadingEarly(): void {
    this.#client.pause();
    this.#client.off("data", this.#earlyBytes).off("end", this.#earlyEnd);
  }

  /**
   * A connected server under a valid proof is only slow. The client decides how long it waits for that.
   * Spec: DOOR-5
   */
  readonly #holdOver = (): void => {
    const moreMs = this.#context.turnWaitMs(this);
    if (moreMs > 0) {
      this.#holdTimer = setTimeout(this.#holdOver, moreMs);
      return;
    }
    this.#isHoldOver = true;
    const phase = this.#phase;
    if (phase.kind === "cancelling") for (const end of phase.waits.values()) end();
    if (phase.kind === "held") this.#refuse();
    if (phase.kind === "opening" && !(phase.attempt.isConnected && this.#context.covers(phase.destination)))
      this.#refuse();
  };

  #refuse(): void {
    this.#leavePhase();
    clearTimeout(this.#holdTimer);
    this.#stopReadingEarly();
    this.#phase = { kind: "refusing" };
    this.#context.refused();
    this.#context.protocol.refuse(this.#client, this.#early, this.#context.refusal());
    this.#early = Buffer.alloc(0);
  }

  #leavePhase(): void {
    if (this.#phase.kind === "held" && this.#phase.retry) clearTimeout(this.#phase.retry);
    if (this.#phase.kind === "cancelling") for (const end of this.#phase.waits.values()) end();
    if (this.#phase.kind !== "opening") return;
    this.#phase.attempt.abandon();
    this.#context.openingEnded(this.#phase.destination.target.member);
    this.#context.turnEnded(null);
  }
}

/** Every socket error is followed by `close`, which is handled. */
function ignoreError(): void {}
