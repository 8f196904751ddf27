/** docs/reference/conditions.md lists each engine's conditions as the code has them. `npm run docs` rewrites it. */
import { readFileSync } from "node:fs";
import { expect, test } from "vitest";
import { MEANINGS } from "#shared/domain/problems/meanings.ts";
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

function lineOf(row: Rows[number]): string {
  const restored = row.isRestoredInMaintenance === true ? "always restores" : "restores";
  const cells = [`\`${row.code}\``, row.must, row.guarantees.join(", "), row.restore ? restored : "reports"];
  return `| ${cells.join(" | ")} |\n`;
}

/** Rows that an earlier table already has are only named. */
function bodyOf(rows: Rows, shown: Set<string>): string {
  const repeated = rows.filter((row) => shown.has(lineOf(row))).map(({ code }) => `\`${code}\``);
  const lines = rows.map(lineOf).filter((line) => !shown.has(line));
  for (const line of lines) shown.add(line);
  return lines.join("") + (repeated.length === 0 ? "" : `| ${repeated.join(", ")} | As in the table above. | | |\n`);
}

test("each condition that an agent checks on its server has a row in the table of problems", () => {
  const rows = Object.values(TABLES).flatMap(({ everyProbe, periodic }) => everyProbe.concat(periodic));
  expect(rows.map(({ code }) => code).filter((code) => !Object.hasOwn(MEANINGS, code))).toEqual([]);
});

test("the reference page lists the same server conditions as the code", async () => {
  let page = readFileSync(PAGE, "utf8");
  const shown = new Set<string>();
  for (const [title, { everyProbe, periodic }] of Object.entries(TABLES)) {
    const table = new RegExp(String.raw`(?<=^## ${title}\n\n\| code .*\n\|-.*\n)(?:\|.*\n)*`, "m");
    expect(page).toMatch(table);
    page = page.replace(table, () => bodyOf([...everyProbe, ...periodic], shown));
  }
  await expect(page).toMatchFileSnapshot(PAGE);
});
