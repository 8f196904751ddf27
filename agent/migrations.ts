/**
 * Brings what earlier releases have stored on a host to today's form, so that other code sees only that. A file is
 * migrated whenever it is read, because a restore or a rollback can bring an old one back. So each step must leave
 * today's form alone.
 */

type Fields = Record<string, unknown>;

interface Stored {
  /** `agent.toml`, `state.json` and `lease.json`. */
  config: Fields;
  state: Fields;
  lease: Fields;
  /** PostgreSQL's settings in the files that the agent writes. */
  settings: Map<string, string>;
  /** The names of the files that mark a rewind, beside the WAL that it has saved. */
  rewind: Set<string>;
}

/** `id` is the last format that needs the step. Each changes its argument. */
const MIGRATIONS: ({ id: number } & { [Kind in keyof Stored]?: (stored: Stored[Kind]) => void })[] = [
  {
    id: 1,
    state: (state) => {
      fill(state, { place: null, wroteOutsideReign: false, isDamaged: false, ownEpoch: state["attempted"] });
      fill(state, { frozenEpoch: null, promiseBindsMs: 0, promise: null, furthest: null });
    },
    lease: (file) => {
      fill(file, { opened: 0, incarnation: "", furthest: null });
      if (file["lease"] instanceof Object) fill(file["lease"] as Fields, { hasLeaseDoor: false });
    },
    // Beside `interrex.settings`, which later releases write, the value is the operator's.
    settings: (settings) => {
      const isFirstFormat = settings.has("restart_after_crash") && !settings.has("interrex.settings");
      if (isFirstFormat && settings.get("wal_sender_timeout") === "5s") settings.delete("wal_sender_timeout");
    },
  },
  // Such a rewind has no `not-repaired-yet`. But a later release has found it unfinished, if it restored the configuration.
  { id: 5, rewind: (files) => void (files.has("configuration-restored") && files.add("not-repaired-yet")) },
  // These releases wrote the oldest format that could hold the state. MySQL once needed `experimental`.
  {
    id: 7,
    state: (state) => fill(state, { installation: null }),
    config: ({ server }) =>
      void (typeof server === "object" && server !== null && delete (server as Fields)["experimental"]),
  },
];

export function migrate<Value>(kind: keyof Stored, stored: Value): Value {
  if (typeof stored === "object" && stored !== null) for (const step of MIGRATIONS) step[kind]?.(stored as never);
  return stored;
}

function fill(stored: Fields, defaults: Fields): void {
  for (const [name, value] of Object.entries(defaults)) if (!(name in stored)) stored[name] = value;
}
