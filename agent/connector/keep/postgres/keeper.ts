/** Implements `Keeper` for PostgreSQL sessions. */
import type { CutReason } from "#shared/domain/kept-sessions.ts";
import { NOTHING } from "../../bytes.ts";
import { readFirstPacket } from "../../first-packet.ts";
import { encodeRefusal } from "../../refusal.ts";
import { UNKNOWN_OUTCOME } from "../cancels.ts";
import type { Channel } from "../channel.ts";
import {
  type Account,
  FAREWELL_HINT,
  type Keeper,
  type KeepingOptions,
  type KeepingProtocol,
  type KeptEnds,
  type Saved,
} from "../keeper.ts";
import { type Place, SessionIds } from "../session-ids.ts";
import { Activity } from "./activity.ts";
import { Admissions, type Admitted } from "./admission.ts";
import { CommitGuard } from "./commit-guard.ts";
import { int32, message, textAt } from "./messages.ts";
import { type SessionState, States } from "./state.ts";

const ADMIN_SHUTDOWN = "57P01";
/** The length and the request code of a CancelRequest. The process id and the secret key follow. */
const CANCEL_HEAD_BYTES = 8;
const MAY_BE_LOST = {
  message:
    "terminating connection: the session has moved in a switch, and reads a custom setting that it may have lost",
  hint: "This statement was not executed. Connect again, and list the setting in keep_settings of the connector.",
};

interface Shared extends KeepingOptions {
  admissions: Admissions;
  ids: SessionIds;
  states: States;
}

export function postgresKeeping(options: KeepingOptions): KeepingProtocol {
  const admissions = new Admissions(options);
  const shared: Shared = {
    ...options,
    admissions,
    ids: new SessionIds(),
    states: new States(options.settings),
  };
  const seatOf = (request: Buffer) => shared.ids.withCancelKey(request.subarray(CANCEL_HEAD_BYTES));
  return {
    ids: shared.ids,
    takes: (early) => {
      const { kind } = readFirstPacket(early);
      return kind === "incomplete" ? null : kind !== "tls-hello" && kind !== "cancel";
    },
    receive: (client) => admissions.startups.receive(client, null),
    encrypt: (server) => admissions.startups.negotiateTls(server),
    keeper: (ends) => new PostgresKeeper(shared, ends),
    noteCancel: (request) => seatOf(request)?.cancels.add(),
    cancelFor: (request) => {
      const key = Buffer.from(seatOf(request)?.cancelKeys?.current ?? "", "hex");
      if (key.length === 0) return request;
      return Buffer.concat([int32(CANCEL_HEAD_BYTES + key.length), request.subarray(4, CANCEL_HEAD_BYTES), key]);
    },
  };
}

/** `key` is the body of BackendKeyData, which begins with the process id. */
function placeOf(server: Channel, key: Buffer | null): Place {
  return { member: server.target.member, id: key && key.length >= 4 ? key.readInt32BE(0) : 0 };
}

class PostgresKeeper implements Keeper {
  readonly #shared: Shared;
  readonly #ends: KeptEnds;
  readonly #activity: Activity;
  #admitted: Admitted | null = null;
  #isClosed = false;
  #guard: CommitGuard | null = null;
  #state: SessionState | null = null;

  constructor(shared: Shared, ends: KeptEnds) {
    this.#shared = shared;
    this.#ends = ends;
    this.#activity = new Activity(shared.states.commonNames);
  }

  async login(client: Channel, server: Channel): Promise<CutReason | null> {
    const admitted = await this.#shared.admissions.admit(client, server);
    if (typeof admitted === "string") return admitted;
    if (this.#isClosed) admitted.release();
    const { welcome } = admitted;
    this.#admitted = admitted;
    if (!this.#isClosed) this.#takeSeat(server, admitted.startup, welcome.key);
    for (const body of welcome.parameters) this.#activity.report(body);
    this.#activity.traces.startedWith(admitted.startup.packet);
    return null;
  }

  #takeSeat(server: Channel, { user }: Account, key: Buffer | null): void {
    const { ids } = this.#shared;
    const at = placeOf(server, key);
    const cancelKeys = key ? { shown: key.toString("hex"), current: key.toString("hex") } : undefined;
    const seat = ids.add({ shownId: at.id, user, isReader: this.#ends.isReader === true, at, cancelKeys });
    this.#guard = new CommitGuard({ ids, seat, ends: this.#ends });
  }

  readonly toServer = (chunk: Buffer): Buffer => {
    const activity = this.#activity;
    if (activity.traces.isInDoubt) return NOTHING;
    const passed = this.#guard?.toServer(chunk) ?? chunk;
    activity.fromClient(passed);
    if (!activity.traces.isInDoubt) return passed;
    this.#ends.onCutLater?.("unknown-settings", "it reads a custom setting that it may have lost: see keep_settings");
    this.#ends.refuse(activity.isBetweenAnswers ? encodeRefusal(MAY_BE_LOST, ADMIN_SHUTDOWN) : NOTHING);
    return NOTHING;
  };

  readonly toClient = (chunk: Buffer): Buffer => {
    this.#activity.fromServer(chunk);
    return this.#guard?.toClient(chunk) ?? chunk;
  };

  get isIdle(): boolean {
    return this.#activity.isIdle && this.#guard?.isEmpty === true;
  }

  get obstacle(): CutReason | null {
    return this.#shared.states.obstacleOf(this.#activity.traces);
  }

  get filedAccount(): Account | null {
    return this.#admitted?.needsLine ? this.#admitted.startup : null;
  }

  get catalogKey(): string | null {
    return this.#admitted?.startup.database ?? null;
  }

  async readCatalog(server: Channel): Promise<void> {
    if (!this.#admitted) return;
    await this.#admitted.logInAgain(server);
    await this.#shared.states.readCatalog(server, this.#admitted.startup.database);
    await server.write(message("X"));
  }

  async save(server: Channel): Promise<Saved> {
    const [activity, staysFor] = [this.#activity, this.obstacle];
    if (staysFor !== null) return { staysFor, toClient: NOTHING };
    const database = this.#admitted?.startup.database ?? "";
    const { state, unasked } = await this.#shared.states.take(server, { database, activity });
    const toClient = Buffer.concat(unasked.map(({ type, body }) => message(type, body)));
    if (typeof state === "string") return { staysFor: state, toClient };
    this.#state = state;
    await server.write(message("X"));
    if (this.#guard) this.#shared.ids.move(this.#guard.seat, null);
    return { staysFor: null, toClient };
  }

  async restore(server: Channel): Promise<Buffer> {
    const [admitted, state, activity] = [this.#admitted, this.#state, this.#activity];
    if (!admitted || !state) throw new Error("no session was saved");
    const { key, parameters } = await admitted.logInAgain(server);
    const bodies = [...parameters, ...(await this.#shared.states.give(server, state, activity))];
    this.#state = null;
    const keys = this.#guard?.seat.cancelKeys;
    if (keys && key) keys.current = key.toString("hex");
    if (this.#guard) this.#shared.ids.move(this.#guard.seat, placeOf(server, key));
    const latest = new Map(bodies.map((body) => [textAt(body, 0), body]));
    const changed = [...latest].filter(([name, body]) => activity.reported.get(name) !== body.toString("latin1"));
    for (const [, body] of changed) activity.report(body);
    return Buffer.concat(changed.map(([, body]) => message("S", body)));
  }

  farewell(text: string, hint = FAREWELL_HINT): Buffer {
    return encodeRefusal({ message: `terminating connection: ${text}`, hint }, ADMIN_SHUTDOWN);
  }

  parting(text: string): Buffer | null {
    if (!this.#guard?.mayInterrupt) return null;
    return this.farewell(text, this.#guard.isAwaited ? UNKNOWN_OUTCOME : FAREWELL_HINT);
  }

  close(): void {
    this.#guard?.close();
    this.#isClosed = true;
    this.#admitted?.release();
  }
}
