/**
 * The mistake is undone. Each destructive statement hits every kind of table. A recovery to just before it has all rows, and the
 * printed lines copy each table back whole, or fail. `MISTAKE_SEED` draws the rows, the order of the statements, and the table that
 * each hits first.
 * Spec: BACKUP-6
 */
import { expect, test } from "vitest";
import type { RestoreOutcome } from "#shared/domain/recovery.ts";
import { shellQuote } from "#shared/domain/shell-words.ts";
import { AGENT } from "../../support/harness/mariadb.ts";
import { seededRandom } from "../../sim/simulator/random.ts";
import { type Tool, withSingle } from "./single.ts";

const SEED = Number(process.env["MISTAKE_SEED"] ?? 1);
const ROUND_MS = 300_000;

const ON_TABLES = {
  "DROP TABLE": (table: string) => `DROP TABLE ${table}`,
  TRUNCATE: (table: string) => `TRUNCATE ${table}`,
  DELETE: (table: string) => `DELETE FROM ${table}`,
  UPDATE: (table: string) => `UPDATE ${table} SET body = 'wrong'`,
  "DROP COLUMN": (table: string) => `ALTER TABLE ${table} DROP COLUMN body`,
};
type Mistake = keyof typeof ON_TABLES | "DROP DATABASE";
const MISTAKES = [...Object.keys(ON_TABLES), "DROP DATABASE"] as Mistake[];

interface Kind {
  /** As in SQL. */
  name: string;
  create: string;
  /** What it needs, and a copy of it does not bring. */
  needs?: string;
  /** What its checksum is taken of, if that is more than the table shows. */
  rows?: string;
  /** A child table, which gets rows too. */
  through?: string;
  /** The server refuses these. */
  resists?: Mistake[];
  /** The printed lines fail with this. */
  refusal?: RegExp;
  /** They succeed, and print this. */
  notice?: RegExp;
  /** No recovery has all its rows. */
  isLost?: true;
}

const COLUMNS = "id int NOT NULL, body varchar(100) NOT NULL";
const KEYED = `${COLUMNS}, PRIMARY KEY (id)`;
const table = (name: string, options = "", columns = KEYED): Kind => ({
  name,
  create: `CREATE TABLE ${name} (${columns}) ${options}`,
});
const VIEW: Kind = {
  name: "seen",
  needs: table("unseen").create,
  create: "CREATE VIEW seen AS SELECT * FROM unseen",
  resists: ["DROP TABLE", "TRUNCATE", "DROP COLUMN"],
  refusal: /no rows of its own/,
};

const POSTGRES: Kind[] = [
  table("plain"),
  table(`"Köln's ""*"" Orders"`),
  table(
    "computed",
    "",
    `${KEYED}, n bigint GENERATED ALWAYS AS IDENTITY, twice bigint GENERATED ALWAYS AS (2 * id) STORED`,
  ),
  table("toasted", "", `${KEYED}, long text DEFAULT repeat(md5(random()::text), 20000)`),
  table("guarded", "; ALTER TABLE guarded ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY"),
  {
    needs: "CREATE SCHEMA other",
    ...table(
      "parted",
      `PARTITION BY HASH (id);
      CREATE TABLE other."Part *" PARTITION OF parted FOR VALUES WITH (MODULUS 2, REMAINDER 0);
      CREATE TABLE part_1 PARTITION OF parted FOR VALUES WITH (MODULUS 2, REMAINDER 1) PARTITION BY RANGE (id);
      CREATE TABLE part_1_rest PARTITION OF part_1 DEFAULT`,
    ),
  },
  {
    name: "leaf",
    needs: table("tree", "PARTITION BY RANGE (id)", COLUMNS).create,
    create: "CREATE TABLE leaf PARTITION OF tree DEFAULT",
    resists: ["DROP COLUMN"],
  },
  {
    name: "keyed_leaf",
    needs: table("keyed_tree", "PARTITION BY RANGE (id); CREATE INDEX ON keyed_tree (body)").create,
    create: "CREATE TABLE keyed_leaf PARTITION OF keyed_tree DEFAULT; CREATE INDEX ON keyed_leaf (body, id)",
    rows: "keyed_tree",
    resists: ["DROP COLUMN"],
  },
  {
    name: "branch",
    needs: table("trunk", "PARTITION BY RANGE (id); CREATE INDEX ON trunk (body)").create,
    create: `CREATE TABLE branch PARTITION OF trunk DEFAULT PARTITION BY RANGE (id);
      CREATE TABLE twig PARTITION OF branch DEFAULT`,
    rows: "trunk",
    resists: ["DROP COLUMN"],
  },
  { ...table("ancestor", "; CREATE TABLE heir (extra int DEFAULT 7) INHERITS (ancestor)"), through: "heir" },
  { name: "unlogged", create: `CREATE UNLOGGED TABLE unlogged (${KEYED})`, refusal: /is unlogged/, isLost: true },
  {
    ...table("half", "PARTITION BY RANGE (id); CREATE UNLOGGED TABLE half_0 PARTITION OF half DEFAULT"),
    refusal: /half_0 is unlogged/,
    isLost: true,
  },
  VIEW,
];

const BINLOG: Kind[] = [
  table("plain"),
  table("`Köln's * Orders`"),
  table("computed", "", `${KEYED}, twice bigint AS (2 * id) STORED, thrice bigint AS (3 * id) VIRTUAL`),
  table("typed", "", `${KEYED}, bytes blob DEFAULT (unhex('00ff275c0a')), at timestamp(6) DEFAULT now(6)`),
  {
    ...table("hidden", "", `${KEYED}, at timestamp(6) DEFAULT now(6) INVISIBLE`),
    rows: "(SELECT id, body, at FROM hidden)",
  },
  table("parted", "PARTITION BY HASH (id) PARTITIONS 2"),
  { ...table("in_memory", "ENGINE = MEMORY"), refusal: /lacks the rows/, isLost: true },
  VIEW,
];

const mariadb = (outside: string): Kind[] => [
  ...BINLOG,
  table("secret", "ENCRYPTED = YES"),
  { ...table("elsewhere", `DATA DIRECTORY = '${outside}'`), notice: /had a DATA DIRECTORY/ },
  table("of_myisam", "ENGINE = MyISAM"),
  table("of_aria", "ENGINE = Aria"),
  table("of_csv", "ENGINE = CSV", COLUMNS),
  { ...table("of_archive", "ENGINE = ARCHIVE", COLUMNS), resists: ["TRUNCATE", "DELETE", "UPDATE"] },
  {
    ...table("merged", "ENGINE = MERGE UNION = (merged_0) INSERT_METHOD = LAST"),
    needs: table("merged_0", "ENGINE = MyISAM").create,
    resists: ["DROP COLUMN"],
    refusal: /no rows of its own/,
  },
  {
    ...table(
      "versioned",
      "WITH SYSTEM VERSIONING; INSERT INTO versioned VALUES (-1, 'history'); DELETE FROM versioned",
    ),
    rows: "(SELECT id, body, row_start, row_end FROM versioned FOR SYSTEM_TIME ALL)",
    resists: ["TRUNCATE", "DROP COLUMN"],
  },
];

const MYSQL: Kind[] = [
  ...BINLOG,
  table("secret", "ENCRYPTION = 'Y'"),
  table("in_system", "TABLESPACE innodb_system"),
  {
    ...table("of_myisam", "ENGINE = MyISAM COMMENT 'interrex: may be empty'"),
    refusal: /lacks the rows/,
    isLost: true,
  },
];

export function testMistakes(tool: Tool, wanted = MISTAKES): void {
  const single = withSingle(tool);
  const random = seededRandom(SEED);
  const mistakes = random.shuffled(wanted);
  const databaseOf = (mistake: Mistake) => `shop_${mistake.toLowerCase().replace(" ", "_")}`;
  const kinds = () => ({ postgres: POSTGRES, mariadb: mariadb(single.place("outside")), mysql: MYSQL })[single.engine];
  const isPostgres = () => single.engine === "postgres";
  const run = (database: string, statements: string[]) => single.ask(database, `${statements.join(";\n")};`);
  const administer = (statement: string) => run(isPostgres() ? "postgres" : "app", [statement]);
  let id = 0;

  async function createDatabase(database: string): Promise<void> {
    await administer(`CREATE DATABASE ${database}`);
    await run(
      database,
      kinds().flatMap(({ needs }) => needs ?? []),
    );
  }

  function fill(database: string): Promise<unknown> {
    const body = () => random.pick(["plain", "", "it''s", "Grüße", 'a, "b"', "x DATA DIRECTORY=''/y''"]);
    const rows = () => Array.from({ length: random.pick([2, 7, 40]) }, () => `(${(id += 1)}, '${body()}')`).join();
    const names = kinds().flatMap(({ name, through }) => [name, through ?? []].flat());
    return run(
      database,
      names.map((name) => `INSERT INTO ${name} (id, body) VALUES ${rows()}`),
    );
  }

  function checksums(database: string, of: Kind[], client?: string): Promise<Record<string, string>> {
    return single.checksums(
      database,
      of.map(({ name, rows }) => rows ?? name),
      client,
    );
  }

  /** Without `set -e`, as an operator's shell is. */
  function copyBack({ advice }: RestoreOutcome, database: string, { name }: Kind, option = ""): Promise<string> {
    const [variables = "", ...lines] = advice.copyTable;
    const login = isPostgres()
      ? `TABLE=${shellQuote(name)}`
      : `INTO="--no-defaults $INTO --user=${AGENT}" TABLE=${shellQuote(name.replaceAll("`", ""))}`;
    return single.type(["set +e", variables, `DATABASE=${database} ${login}`, `${lines.join("\n")} ${option}`]);
  }

  /** The manual's two ways for a table that still exists. */
  async function copyRows(restored: RestoreOutcome, database: string): Promise<void> {
    const plain = table("plain");
    const recovered = await checksums(database, [plain], restored.advice.connect[0]);
    await administer("CREATE DATABASE scratch");
    await copyBack(restored, database, plain, isPostgres() ? '-d "$LIVE dbname=scratch"' : "--database=scratch");
    expect(await checksums("scratch", [plain])).toEqual(recovered);
    if (isPostgres()) await copyBack(restored, database, plain, "--data-only");
    else await run(database, ["INSERT INTO plain SELECT * FROM scratch.plain"]);
    expect(await checksums(database, [plain])).toEqual(recovered);
  }

  test.beforeAll(async () => {
    for (const database of mistakes.map(databaseOf)) {
      await createDatabase(database);
      await run(
        database,
        kinds().map(({ create }) => create),
      );
      await fill(database);
    }
    await single.rex("backup");
  }, ROUND_MS);

  test.each(mistakes)(
    `tables are restored from the backup and archive after an accidental %s (seed ${SEED})`,
    { timeout: ROUND_MS },
    async (mistake) => {
      const database = databaseOf(mistake);
      await fill(database);
      const [kept, copied] = [kinds().filter(({ isLost }) => !isLost), kinds().filter(({ refusal }) => !refusal)];
      const [before, time] = [await checksums(database, kept), await single.moment()];
      if (mistake === "DROP DATABASE") await administer(`DROP DATABASE ${database}`);
      else {
        const victims = random.shuffled(kinds()).filter(({ resists }) => !resists?.includes(mistake));
        const cascade = isPostgres() && mistake === "DROP TABLE" ? " CASCADE" : "";
        await run(
          database,
          victims.map(({ name }) => ON_TABLES[mistake](name) + cascade),
        );
      }
      await single.untilArchived();

      await single.restore(["--to", time], async (restored) => {
        expect(await checksums(database, kept, restored.advice.connect[0])).toEqual(before);
        if (mistake === "TRUNCATE") await copyRows(restored, database);
        await administer(`DROP DATABASE IF EXISTS ${database}`);
        await createDatabase(database);
        for (const kind of kinds()) {
          const outcome = await copyBack(restored, database, kind).then(
            (text) => ({ hasFailed: false, text }),
            (error: Error) => ({ hasFailed: true, text: error.message }),
          );
          const { name, refusal, notice = /^$/ } = kind;
          const text = expect.stringMatching(refusal ?? notice);
          expect({ name, ...outcome }).toEqual({ name, hasFailed: refusal !== undefined, text });
        }
        await expect(copyBack(restored, database, table("absent"))).rejects.toThrow("absent");
      });
      // The recovery's directory is gone by now.
      if (!isPostgres()) await administer("FLUSH LOCAL TABLES");
      const after = await checksums(database, copied);
      expect(after).toEqual(Object.fromEntries(Object.keys(after).map((source) => [source, before[source]])));
    },
  );
}
