/** Histories of a session of MariaDB or MySQL, and the probes that follow them. */
import type { Random } from "../../../sim/simulator/random.ts";
import type { Value } from "./client.ts";
import { type Kind, PREPARED } from "./kinds.ts";

/** A text is a query. */
export type Step =
  | string
  /** Names the account, wherever it stands. Without one it is `plain`. */
  | { account: string }
  /** Prepared in the binary protocol, executed and closed. */
  | { once: string }
  | { prepare: string; slot: number }
  | { execute: Value[]; slot: number; cursor?: true }
  | { statement: "close" | "reset" | "fetch" | "long data"; slot: number }
  | { command: "reset" | "ping" | "change user" | "single statements" | "use other" }
  /** In another session. */
  | { admin: string; undo?: string }
  /** The same, before the session logs in. */
  | { before: string; undo: string }
  /** Steps with nothing between them. */
  | { all: Step[] }
  /** The session stays idle until the server ends it, or other sessions of its account come and go. */
  | { meets: "idle timeout" | "connection limit" }
  /** In another session, and its answer counts. */
  | { observe: string }
  /** A query that would wait if the latest observation has failed. */
  | { unlessLocked: string };

export interface Catalogue {
  isMariadb: boolean;
  kinds: Kind[];
  variables: Map<string, string[]>;
}

const VALUES: Value[] = [1, 2, 8, 2.5, "b", "1.50", "ä", null];

const RESETS: Step[] = [
  { admin: "flush status" },
  ...["status_by_thread", "global_status"].map((table) => ({ admin: `truncate performance_schema.${table}` })),
];

export function generate(catalogue: Catalogue, random: Random): Step[] {
  return new Generator(catalogue, random).history();
}

class Generator {
  readonly #catalogue: Catalogue;
  readonly #random: Random;
  /** Most steps are of one kind, so that they meet. */
  readonly #kind: Kind;
  readonly #account: string;

  constructor(catalogue: Catalogue, random: Random) {
    [this.#catalogue, this.#random] = [catalogue, random];
    this.#kind = random.pick(catalogue.kinds);
    const own = ["owner", "owner", "caller", "guest"].map((relation) => `${relation}_${this.#kind.name}`);
    this.#account = random.pick([...own, "plain", "plain", "listed", "listed", "boss"]);
  }

  history(): Step[] {
    const parts = Array.from({ length: this.#random.whole(1, 4) }, () => this.#part());
    return [{ account: this.#account }, ...parts.flat()];
  }

  #part(): Step[] {
    const random = this.#random;
    const lot = random.next();
    if (lot < 0.4) return this.#state(this.#kind);
    if (lot < 0.52) return this.#state(random.pick(this.#catalogue.kinds));
    if (lot < 0.62) return this.#sent(`set session ${this.#assignment()}`);
    if (lot < 0.76) return this.#prepared();
    if (lot < 0.83) return [...(random.chance(0.5) ? this.#state(this.#kind) : []), this.#admin()];
    // No move comes between the state and the reset of the counters.
    if (lot < 0.87) return ["set autocommit = 0", "begin", ...this.#state(this.#kind), random.pick(RESETS), "commit"];
    if (lot < 0.92)
      return [{ command: random.pick(["reset", "reset", "ping", "change user", "single statements", "use other"]) }];
    return [random.pick(["begin", "set autocommit = 0"]), ...this.#part(), random.pick(["commit", "rollback"])];
  }

  #assignment(): string {
    const [name, values] = this.#random.pick([...this.#catalogue.variables]);
    return `${name} = ${this.#random.pick(values)}`;
  }

  /** Sets some state of this kind, and may read it at once. */
  #state(kind: Kind): Step[] {
    const random = this.#random;
    const { anywhere = [], inProcedures = [], direct = [], values = [] } = kind;
    const all = [...anywhere, ...inProcedures, ...direct];
    const library = `lib_${kind.name}`;
    const hasPrograms = this.#account === "boss" || this.#account.endsWith(`_${kind.name}`);
    // The manual names views and triggers that the account cannot read as a limit, if they read what the statement before has left.
    const mayHide = /^(?:boss|owner)/.test(this.#account) || !/diagnostics|sequences/.test(kind.name);
    const steps: Step[] = [];
    if (all.length > 0) {
      const n = random.whole(0, all.length - 1);
      const stored = [
        ...(n < anywhere.length + inProcedures.length ? [`call ${library}.p(${n})`] : []),
        ...(n < anywhere.length ? [`select ${library}.f(${n})`] : []),
        ...(n < anywhere.length && mayHide ? [`insert into ${library}.g values (${n})`] : []),
        ...(/settings|prepared/.test(kind.name) ? [`call ${library}.run(${quoted(all[n] ?? "")})`] : []),
      ];
      const isStored = hasPrograms && stored.length > 0 && random.chance(0.7);
      steps.push(...this.#sent(isStored ? random.pick(stored) : (all[n] ?? "")));
    }
    if (values.length > 0 && (all.length === 0 || random.chance(0.5))) {
      const n = random.whole(0, values.length - 1);
      const stored = [`select ${library}.v(${n})`, ...(mayHide ? [`select * from ${library}.w${n}`] : [])];
      steps.push(...this.#sent(random.pick([`select ${values[n]}`, ...(hasPrograms ? stored : [])])));
    }
    return steps;
  }

  /** A statement in one of the ways to send it. */
  #sent(sql: string): Step[] {
    if (this.#random.chance(0.55)) return [sql];
    const ways: Step[][] = [
      [{ once: sql }],
      [{ once: sql }],
      [`/* why */ ${sql.replace(/^\w+/, (word) => word.toUpperCase())}`],
      [`-- it's\n${sql}`],
      [`/*!50000 ${sql} */`],
      [sql.replace(" ", "/* a * b */")],
      [`do 0; ${sql}`],
      [`${sql}; select nothing`],
      [`prepare w from ${quoted(sql)}; execute w; deallocate prepare w`],
      [`prepare w from ${quoted(sql)}`, "execute w", "deallocate prepare w"],
    ];
    if (this.#catalogue.isMariadb)
      ways.push(
        [`execute immediate ${quoted(sql)}`],
        [`execute immediate reverse(${quoted(backwards(sql))})`],
        [`begin not atomic ${sql}; end`],
        [`if 1 then ${sql}; end if`],
        [`set statement sort_buffer_size = 99999 for ${sql}`],
      );
    return this.#random.pick(ways);
  }

  #prepared(): Step[] {
    const random = this.#random;
    const slot = random.whole(0, 1);
    const execute = (): Step => ({ execute: [random.pick(VALUES), random.pick(VALUES)], slot });
    const steps: Step[] = [{ prepare: random.pick(PREPARED), slot }];
    if (random.chance(0.5)) steps.push(execute());
    const settings = this.#catalogue.kinds.find(({ name }) => name === "settings") ?? this.#kind;
    if (random.chance(0.5)) steps.push(...this.#state(random.pick([settings, this.#kind])));
    if (random.chance(0.1)) steps.push({ execute: [], slot, cursor: true });
    if (random.chance(0.2)) steps.push({ statement: random.pick(["close", "reset", "fetch", "long data"]), slot });
    if (random.chance(0.4)) steps.push(execute());
    return steps;
  }

  #admin(): Step {
    const [account, { isMariadb }] = [this.#account, this.#catalogue];
    const assignment = this.#assignment();
    const name = assignment.split(" ")[0] ?? "";
    const grant = (what: string): Step => ({
      admin: `grant ${what} to ${account}`,
      undo: `revoke ${what} from ${account}`,
    });
    const revoke = (what: string): Step => ({
      admin: `revoke ${what} from ${account}`,
      undo: `grant ${what} to ${account}`,
    });
    const global = (variable: string, value: string): Step => ({
      admin: `set @was = @@global.${variable}; set global ${variable} = ${value}`,
      undo: `set global ${variable} = @was`,
    });
    const role = (which: string): string => `set default role ${which} ${isMariadb ? "for" : "to"} ${account}`;
    const twin = `${account}@'127.0.0.1'`;
    return this.#random.pick<Step>([
      ...RESETS,
      ...["tables", "privileges"].map((what) => ({ admin: `flush ${what}` })),
      ...Array.from({ length: 3 }, () => global(name, assignment.slice(name.length + 3))),
      global("time_zone", "'+04:00'"),
      global("max_allowed_packet", "1048576"),
      ...(account === "boss" ? [] : ["select on *.*", "process on *.*", "update on other.*"].map(grant)),
      ...["select on app.*", "insert on app.*", "select on other.*", "clerk"].map(revoke),
      { admin: role("clerk"), undo: role("none") },
      { admin: `create user ${twin}; grant all on app.* to ${twin}`, undo: `drop user ${twin}` },
      { admin: "alter table app.t add column more int default 5", undo: "alter table app.t drop column more, force" },
      { admin: "alter database other character set latin2", undo: "alter database other character set latin1" },
      { admin: "drop procedure app.spare", undo: "create definer = workload procedure app.spare() select 1" },
    ]);
  }
}

function quoted(text: string): string {
  return `'${text.replaceAll("'", "''")}'`;
}

/** What a statement leaves only for the next one is read first. What a session is cut for reading comes last. */
export function probesOf({ variables }: Catalogue, history: Step[]): Step[] {
  const text = textOf(history);
  const about = (words: RegExp, ...probes: Step[]): Step[] => (words.test(text) ? probes : []);
  const fleeting = ["select found_rows() limit 1", "select row_count() limit 1", "show warnings"][
    (text.length / 2) % 8
  ];
  const shown = (name: string): string => `select ${name}, hex(${name}), collation(${name}), ${name} / 3 limit 1`;
  const slots = new Set(history.flatMap((step) => (typeof step === "object" && "prepare" in step ? [step.slot] : [])));
  return [
    ...(fleeting ? [fleeting] : []),
    ...(/transaction|isolation|read_only/.test(text) && !mayBlock(history) ? ISOLATION : []),
    // The next execution would overwrite it.
    ...about(/"set @a = \?"/, shown("@a")),
    ...[...slots].map((slot): Step => ({ execute: ["2", 2], slot })),
    `select ${[...variables.keys()].map((name) => `@@session.${name}`).join()} limit 1`,
    `select database(), current_user(), current_role(), last_insert_id(), is_used_lock('l') = connection_id(),
      if(@@timestamp < 2000000, now(6), null), 'ä', 1/7, length(repeat('x', 1100000 * ${Number(text.includes("packet"))})) limit 1`,
    ...about(/_seed|generated\.\w+(?: values )?\(5\)/, SEEDED),
    "select * from app.ids where id is null",
    ...["t", "app.t", "app.u", "app.ids", "other.t", "secret.t"].map(
      (table) => `select * from ${table} order by 1, 2 limit 9`,
    ),
    "update other.t set s = s where n = 100",
    "select count(*) from information_schema.innodb_cmp limit 1",
    "insert into app.ids (k) values (2)",
    "handler t read next",
    "xa end 'x'",
    ...about(/@[ab]|variables|assignments|diagnostics|sequences/, shown("@a"), shown("@b")),
    ...about(/_variables|odd|ü/, "select @`odd name`, @`ü` limit 1"),
    ...about(/prepare q|_prepared/i, "execute q"),
    ...about(/packages/, "select lib_packages.pack.got() limit 1"),
    ...about(/sequence|val\(|value for|numbered/, "select lastval(app.s) limit 1"),
    ...about(/profiling|traces/, "select count(*) > 0 from information_schema.profiling limit 1"),
  ];
}

/** Without a seed the number is random, and then hardly this one. */
const SEEDED = "select rand() < 0.000001 limit 1";

/** A serializable transaction locks the row that it reads, and one that reads uncommitted data sees another session's change. */
const ISOLATION: Step[] = [
  { observe: "begin; update app.isolation set v = 1 where n = 2" },
  "start transaction",
  "select v from app.isolation where n = 1 limit 1",
  { observe: "select v from app.isolation where n = 1 for update nowait" },
  { unlessLocked: "select v from app.isolation where n = 2 limit 1" },
  { observe: "rollback" },
];

/** Whether the session may hold a lock for which other sessions' DDL would wait. */
export function mayBlock(history: Step[]): boolean {
  const text = textOf(history.filter((step) => typeof step === "string" || !("admin" in step)));
  return /(?<![a-z_])(?:lock|handler|backup|xa|cursor)\b/i.test(text);
}

/** For a search, with what is written backwards. */
export function textOf(history: Step[]): string {
  const text = JSON.stringify(history);
  return text + backwards(text);
}

function backwards(text: string): string {
  return Array.from(text).toReversed().join("");
}
