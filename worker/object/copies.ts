/** Exports and imports copies of a dataservice's storage, for a standby coordinator, a move or a backup. */
import { isDeciding, isStandby } from "#shared/core/cluster/coordinators/installation.ts";
import {
  toStandbyCopy,
  mayCopy,
  markOperatorChange,
  describeStandby,
  describeStanding,
} from "#shared/core/cluster/coordinators/standby.ts";
import type { DurableState } from "#shared/core/cluster/state/state.ts";
import type { Copy, OwnChanges, Pairing, Side } from "#shared/protocol/copies.ts";
import { type RpcResult, refuse, type Refused } from "../rpc-result.ts";
import type { Macs } from "../auth/mac.ts";
import { computeCursor, parseCursorEvent, NEWEST_MIGRATION, readTables, writeTables } from "./copy-tables.ts";
import type { Dataservice } from "./dataservice.ts";
import { listUndoneChanges, readOwnChanges } from "./own-changes.ts";
import type { Store } from "./store.ts";

/**
 * `follow`: this coordinator stores the copy as a standby. `restore`: it restores a backup and takes over. `replace`:
 * like `restore`, but it may overwrite a dataservice that is in use.
 */
export type CopyPurpose = "follow" | "restore" | "replace";

/** A standby that runs has a change after a fraction of this. */
const COPY_TIMEOUT_MS = 3_000;

interface CopiesOptions {
  storage: DurableObjectStorage;
  store: Store;
  macs: Macs;
  place: string | null;
  wallMs: () => number;
  /** Runs `write`, and loads the dataservice that it has stored, in one transaction. */
  load: (write: () => void) => Dataservice;
  revoke: (dataservice: Dataservice, id: string) => RpcResult<unknown>;
}

export class Copies {
  readonly #options: CopiesOptions;
  /**
   * Identifies the last imported copy: its position in the source's history (`cursor`), and the source's installation
   * number, which grows with each takeover.
   */
  #lastImported = { cursor: "", number: 0 };
  /** The id of the last event in the copy that the standby has confirmed. */
  copiedEvent = 0;
  /** Reading them takes the whole event log, so that is done only when it has grown. */
  #ownChanges: { event: number; changes: OwnChanges } | null = null;

  constructor(options: CopiesOptions) {
    this.#options = options;
  }

  describeSide({ state, creation }: Dataservice): Side {
    const standing = describeStanding(state);
    const isHeld = standing.role === "superseded" && standing.number === this.#lastImported.number;
    const side = { ...standing, creation, pair: state.durable.pair ?? null };
    if (isHeld && this.#lastImported.cursor !== "") return { ...side, cursor: this.#lastImported.cursor };
    return { ...side, cursor: "", ...(standing.role === "superseded" && { changes: this.#readOwnChanges() }) };
  }

  #readOwnChanges(): OwnChanges {
    const event = this.#options.store.lastEvent();
    if (this.#ownChanges?.event !== event)
      this.#ownChanges = { event, changes: readOwnChanges(this.#options.storage.sql) };
    return this.#ownChanges.changes;
  }

  /** Waits until the standby has all that is stored now, and returns whether it does. Without one, that is true. Spec: STANDBY-6 */
  async confirm(dataservice: Dataservice): Promise<boolean> {
    const [standby, { pair }] = [describeStandby(dataservice.state), dataservice.state.durable];
    if (standby === null || !pair) return true;
    const event = this.#options.store.lastEvent();
    const isCopied = (): boolean => this.copiedEvent >= event;
    if (standby.state === "online") await dataservice.until(isCopied, COPY_TIMEOUT_MS);
    if (!isCopied()) dataservice.step({ kind: "paired", pair, other: null, isLate: true });
    return isCopied();
  }

  /**
   * Tells the state machine about the partner coordinator. The partner's state is ignored if it holds a different
   * dataservice of the same name, because the numbers by which the two count takeovers are then not comparable.
   */
  pair(dataservice: Dataservice, { pair, other }: Pairing): RpcResult<Side> {
    const partner = other?.creation === dataservice.creation ? other : null;
    const done = dataservice.step({ kind: "paired", pair, other: partner });
    if (!done.ok) return done;
    const refused =
      partner?.changes && isDeciding(dataservice.state) && this.#takeChanges(dataservice, partner.changes);
    return refused || { ok: true, value: this.describeSide(dataservice) };
  }

  /** Repeats the partner's revocations, and logs its other changes that are missing here. Spec: STANDBY-6 */
  #takeChanges(dataservice: Dataservice, changes: OwnChanges): Refused | null {
    const { storage, store, revoke, wallMs } = this.#options;
    for (const id of changes.revoked) {
      const done = store.tokens.find(id) && revoke(dataservice, id);
      if (done?.ok === false) return done;
    }
    const undone = listUndoneChanges(storage.sql, changes);
    const done =
      undone.length > 0 && dataservice.write(() => undone.forEach((each) => store.appendEvent(each, wallMs())));
    return done && !done.ok ? done : null;
  }

  /**
   * Resolves when the copy that `since` identifies is out of date, or after `ms`. If it is current at the call, only a
   * change of the durable state or a new event ends the wait early.
   */
  async untilChanged(dataservice: Dataservice, since: string, ms: number): Promise<void> {
    const { storage, store } = this.#options;
    const cursor = computeCursor(storage.sql, dataservice.state);
    this.copiedEvent = parseCursorEvent(since, cursor) ?? this.copiedEvent;
    dataservice.checkWaiters();
    if (cursor !== since) return;
    const [{ durable }, event] = [dataservice.state, store.lastEvent()];
    await dataservice.until(() => dataservice.state.durable !== durable || store.lastEvent() !== event, ms);
  }

  exportCopy({ name, state, creation }: Dataservice, since: string): Copy {
    const { storage, macs } = this.#options;
    const head = { dataservice: name, creation, mac: macs.copy(name), migration: NEWEST_MIGRATION };
    return { ...head, ...readTables(storage.sql, state, since) };
  }

  /** Stores a copy atomically. Spec: STANDBY-1, STORAGE-1 */
  importCopy(existing: Dataservice | null, copy: Copy, purpose: CopyPurpose): RpcResult<Side> {
    const refused = this.#refuse(existing, copy, purpose);
    if (refused) return refused;
    const write = (): void => this.#write(existing, copy, purpose);
    let imported: Dataservice;
    try {
      if (existing?.creation === copy.creation) (imported = existing).replace(write);
      else imported = this.#options.load(write);
    } catch (error) {
      if (error instanceof OutdatedCopy)
        return refuse("wrong-state", "the copy does not come from the active coordinator");
      // The JSON parser's message may quote a secret.
      const why = error instanceof SyntaxError ? "a row is not JSON" : String(error);
      return refuse(
        "invalid-request",
        `the copy of '${copy.dataservice}' cannot be stored (${why}): nothing was changed`,
      );
    }
    [this.copiedEvent, this.#ownChanges] = [0, null];
    const cursor = copy.migration === NEWEST_MIGRATION ? copy.cursor : "";
    this.#lastImported = { cursor, number: imported.state.durable.installation.number };
    if (purpose !== "follow") {
      const command = { kind: "coordinator-takeover", random: Math.random() } as const;
      const done = imported.step({ kind: "command", command, by: "admin", force: false });
      if (!done.ok) return done;
    }
    return { ok: true, value: this.describeSide(imported) };
  }

  #refuse(existing: Dataservice | null, copy: Copy, purpose: CopyPurpose): Refused | null {
    const { dataservice: name, mac, migration, since } = copy;
    if (mac !== this.#options.macs.copy(name))
      return refuse(
        "wrong-secret",
        `'${name}' comes from a coordinator with another secret, so its tokens would be void here`,
      );
    if (migration > NEWEST_MIGRATION)
      return refuse(
        "not-supported",
        `migration: ${migration} is of a later version: upgrade the coordinator that takes the copy`,
      );
    const side = existing && this.describeSide(existing);
    if (since !== "" && (since !== side?.cursor || purpose !== "follow"))
      return refuse("wrong-state", `since: '${since}' is not the copy that is stored here: send a whole one`);
    if (!existing || purpose === "replace") return null;
    const isInUse = side?.role !== "superseded" || (purpose === "restore" && isStandby(existing.state));
    if (!isInUse) return null;
    const remedy = purpose === "restore" ? ": to replace it by the backup, add `--force`" : "";
    return refuse("dataservice-exists", `dataservice '${name}' is in use at this coordinator${remedy}`);
  }

  #write(existing: Dataservice | null, copy: Copy, purpose: CopyPurpose): void {
    const { storage, store, place, wallMs } = this.#options;
    const own = existing?.creation === copy.creation ? existing.state.durable : null;
    writeTables(storage.sql, copy, { generation: existing?.state.live.generation ?? 0, wallMs: wallMs() });
    store.dropCaches();
    const { durable: source } = store.load();
    if (source.dataservice !== copy.dataservice) throw new Error("its state is of another dataservice");
    if (purpose === "follow" && own && !mayCopy(own, source)) throw new OutdatedCopy();
    const copied = toStandbyCopy(source, place);
    store.saveDurable(
      source,
      purpose === "follow" ? copied : markOperatorChange(prepareRestoredState(copied, own), wallMs()),
    );
  }
}

class OutdatedCopy extends Error {}

/**
 * Prepares a backup's state for use here. `own` is this coordinator's present state, if any. The backup's addresses of
 * coordinator and standby are dropped, because a backup may be restored anywhere. The takeover that follows must
 * outrank both states, so `supersededBy` is set to the higher of their installation numbers, which count takeovers.
 */
function prepareRestoredState(backup: DurableState, own: DurableState | null): DurableState {
  const { pair: _, ...copied } = backup;
  if (!own) return copied;
  const numbers = [copied, own].map(({ installation }) => installation.supersededBy ?? installation.number);
  const installation = { ...copied.installation, supersededBy: Math.max(...numbers) };
  return { ...copied, installation, ...(own.pair && { pair: own.pair }) };
}
