/** docs/reference/conditions.md lists each engine's conditions as the code has them. `npm run docs` rewrites it. */
import { readFileSync } from "node:fs";
import { expect, test } from "vitest";
import type { Condition } from "../../../agent/engine/conditions.ts";
import { MARIADB_CONDITIONS } from "../../../agent/engine/mariadb/conditions.ts";
import { MYSQL_CONDITIONS } from "../../../agent/engine/mysql/conditions.ts";
import { POSTGRES_CONDITIONS } from "../../../agent/engine/postgres/conditions.ts";

type Rows = readonly Omit<Condition<never, never>, "evaluate">[];

/** By the heading below which the table stands. */
const TABLES: Record<string, { everyProbe: Rows; periodic: Rows }> = {
  PostgreSQL: POSTGRES_CONDITIONS,
  MariaDB: MARIADB_CONDITIONS,
  MySQL: MYSQL_CONDITIONS,
};
const PAGE = new URL("../../../docs/reference/conditions.md", import.meta.url).pathname;

function linesOf(rows: Rows, compared: string): string[] {
  return rows.map((row) => {
    const restored = row.isRestoredInMaintenance === true ? "restored, also in MAINTENANCE" : "restored";
    const cells = [
      `\`${row.code}\``,
      row.must,
      row.guarantees.join(", "),
      compared,
      row.restore ? restored : "reported",
    ];
    return `| ${cells.join(" | ")} |\n`;
  });
}

test("the page has the rows of the code", async () => {
  let page = readFileSync(PAGE, "utf8");
  for (const [title, { everyProbe, periodic }] of Object.entries(TABLES)) {
    const table = new RegExp(String.raw`(?<=^## ${title}\n\n\| code .*\n\|-.*\n)(?:\|.*\n)*`, "m");
    expect(page).toMatch(table);
    page = page.replace(table, () =>
      [...linesOf(everyProbe, "each probe"), ...linesOf(periodic, "every 5 s")].join(""),
    );
  }
  await expect(page).toMatchFileSnapshot(PAGE);
});
