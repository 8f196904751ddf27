/** Keeps sessions of PostgreSQL. */
import type { CutReason } from "#shared/domain/kept-sessions.ts";
import { NOTHING } from "../../bytes.ts";
import { readFirstPacket } from "../../first-packet.ts";
import { encodeRefusal } from "../../refusal.ts";
import type { Channel } from "../channel.ts";
import {
  type Account,
  FAREWELL_HINT,
  type Keeper,
  type KeepingOptions,
  type KeepingProtocol,
  type Saved,
} from "../keeper.ts";
import { SharedAnswers } from "../shared-answers.ts";
import { Activity, settingsIn } from "./activity.ts";
import { Admissions, type Admitted } from "./admission.ts";
import { int32, message, textAt } from "./messages.ts";
import { askState, functionTexts, Questions, restoreState, type SessionState } from "./state.ts";

const ADMIN_SHUTDOWN = "57P01";
/** The length and the code of a request to cancel. The key follows. */
const CANCEL_HEAD_BYTES = 8;
/** One session reads a database's functions for all that leave with it. */
const FUNCTIONS_FOR_MS = 1_000;

interface Shared extends KeepingOptions {
  admissions: Admissions;
  /** A client knows only its first key, here as text. For each of them, the key that its session has now. */
  keys: Map<string, Buffer>;
  /** By database: the custom settings that its functions name. */
  functions: SharedAnswers<string[]>;
}

export function postgresKeeping(options: KeepingOptions): KeepingProtocol {
  const admissions = new Admissions(options);
  const shared: Shared = { ...options, admissions, keys: new Map(), functions: new SharedAnswers(FUNCTIONS_FOR_MS) };
  return {
    takes: (early) => {
      const { kind } = readFirstPacket(early);
      return kind === "incomplete" ? null : kind !== "tls-hello" && kind !== "cancel";
    },
    receive: (client) => admissions.startups.receive(client, null),
    encrypt: (server) => admissions.startups.negotiateTls(server),
    keeper: () => new PostgresKeeper(shared),
    cancelFor: (request) => {
      const key = shared.keys.get(request.toString("hex", CANCEL_HEAD_BYTES));
      if (!key) return request;
      return Buffer.concat([int32(CANCEL_HEAD_BYTES + key.length), request.subarray(4, CANCEL_HEAD_BYTES), key]);
    },
  };
}

class PostgresKeeper implements Keeper {
  readonly #shared: Shared;
  readonly #activity = new Activity();
  #admitted: Admitted | null = null;
  #isClosed = false;
  #firstKey: string | null = null;
  #state: SessionState | null = null;

  constructor(shared: Shared) {
    this.#shared = shared;
  }

  async login(client: Channel, server: Channel): Promise<CutReason | null> {
    const admitted = await this.#shared.admissions.admit(client, server);
    if (typeof admitted === "string") return admitted;
    if (this.#isClosed) admitted.release();
    const { welcome } = admitted;
    this.#admitted = admitted;
    this.#firstKey = welcome.key?.toString("hex") ?? null;
    for (const body of welcome.parameters) this.#activity.report(body);
    return null;
  }

  readonly toServer = (chunk: Buffer): Buffer => {
    this.#activity.fromClient(chunk);
    return chunk;
  };

  readonly toClient = (chunk: Buffer): Buffer => {
    this.#activity.fromServer(chunk);
    return chunk;
  };

  get isIdle(): boolean {
    return this.#activity.isIdle;
  }

  get obstacle(): CutReason | null {
    return this.#activity.isTooLarge ? "too-large" : null;
  }

  get filedAccount(): Account | null {
    return this.#admitted?.needsLine ? this.#admitted.startup : null;
  }

  async save(server: Channel): Promise<Saved> {
    const [activity, staysFor] = [this.#activity, this.obstacle];
    if (staysFor !== null) return { staysFor, toClient: NOTHING };
    const questions = new Questions(server);
    const names = new Set([...this.#shared.settings, ...activity.names, ...(await this.#namesInFunctions(questions))]);
    const state = await askState(questions, names);
    const toClient = Buffer.concat(questions.unasked.map(({ type, body }) => message(type, body)));
    for (const { type, body } of questions.unasked) if (type === "S") activity.report(body);
    if (typeof state === "string") return { staysFor: state, toClient };
    this.#state = state;
    await server.write(message("X"));
    return { staysFor: null, toClient };
  }

  #namesInFunctions(questions: Questions): Promise<string[]> {
    return this.#shared.functions.get(this.#admitted?.startup.database ?? "", async () =>
      (await functionTexts(questions)).flatMap((text) => settingsIn(text).names),
    );
  }

  async restore(server: Channel): Promise<Buffer> {
    const [admitted, state, activity] = [this.#admitted, this.#state, this.#activity];
    if (!admitted || !state) throw new Error("no session was saved");
    const { key, parameters } = await admitted.logInAgain(server);
    const questions = new Questions(server);
    await restoreState(questions, state, activity.unnamed);
    this.#state = null;
    // A function that has set one may be gone by the next switch.
    for (const { name } of state.settings) if (name.includes(".")) activity.names.add(name);
    if (this.#firstKey !== null && key) this.#shared.keys.set(this.#firstKey, key);
    const bodies = [...parameters, ...questions.unasked.filter(({ type }) => type === "S").map(({ body }) => body)];
    const latest = new Map(bodies.map((body) => [textAt(body, 0), body]));
    const changed = [...latest].filter(([name, body]) => activity.reported.get(name) !== body.toString("latin1"));
    for (const [, body] of changed) activity.report(body);
    return Buffer.concat(changed.map(([, body]) => message("S", body)));
  }

  farewell(text: string): Buffer {
    return encodeRefusal({ message: `terminating connection: ${text}`, hint: FAREWELL_HINT }, ADMIN_SHUTDOWN);
  }

  close(): void {
    this.#isClosed = true;
    this.#admitted?.release();
    if (this.#firstKey !== null) this.#shared.keys.delete(this.#firstKey);
  }
}
