/** docs/reference/requirements.md lists the codes of all requirements. `npm run docs` rewrites it. */
import { readFileSync } from "node:fs";
import { expect, test } from "vitest";
import { HOST_REQUIREMENTS } from "../../../agent/tools/check/check.ts";
import {
  SERVER_RESPONDS,
  EMPTY_DATA_DIRECTORY,
  PREREQUISITES,
  type EngineChecks,
  PROGRAM_VERSION,
  RUNNING_SERVER_REQUIREMENTS,
} from "../../../agent/engine/binlog/check.ts";
import { limitRows } from "../../../agent/engine/binlog/limits.ts";
import { BACKUP_PROGRAM } from "../../../agent/backup/mariadb/driver.ts";
import { MARIADB_CHECKS } from "../../../agent/engine/mariadb/check.ts";
import { CLONE_LOADED } from "../../../agent/backup/mysql/driver.ts";
import { MYSQL_CHECKS } from "../../../agent/engine/mysql/check.ts";
import { MARIADB_CONDITIONS } from "../../../agent/engine/mariadb/conditions.ts";
import { MYSQL_CONDITIONS } from "../../../agent/engine/mysql/conditions.ts";
import { PGBACKREST_REQUIREMENTS } from "../../../agent/backup/postgres/check.ts";
import { POSTGRES_REQUIREMENTS } from "../../../agent/engine/postgres/check/check.ts";
import { POSTGRES_CONDITIONS } from "../../../agent/engine/postgres/conditions.ts";
import { AT_SETUP } from "../../../agent/tools/setup/postgres/requirements.ts";
import { type RequirementInfo, failing, evaluateRequirements, passing } from "../../../agent/engine/requirements.ts";

type Rows = readonly RequirementInfo[];

const CONDITIONS = "The conditions, which the agent also watches";

function watched({ everyProbe, periodic }: Record<"everyProbe" | "periodic", Rows>): Record<string, Rows> {
  return { [CONDITIONS]: [...everyProbe, ...periodic] };
}

function checked(engine: "mariadb" | "mysql", { empty, running }: EngineChecks): Record<string, Rows> {
  return {
    "The running server": [SERVER_RESPONDS, ...PREREQUISITES, ...running, ...RUNNING_SERVER_REQUIREMENTS],
    "Its variables": limitRows(engine),
    "A host without data": [EMPTY_DATA_DIRECTORY, PROGRAM_VERSION, ...empty],
  };
}

/** By their row on the page, and by the facts that they are judged from. */
const TABLES: Record<string, Record<string, Rows>> = {
  "Every host": HOST_REQUIREMENTS,
  PostgreSQL: {
    ...POSTGRES_REQUIREMENTS,
    ...watched(POSTGRES_CONDITIONS),
    pgBackRest: PGBACKREST_REQUIREMENTS,
    "Setup, where the check cannot judge yet": AT_SETUP,
  },
  MariaDB: { ...checked("mariadb", MARIADB_CHECKS), ...watched(MARIADB_CONDITIONS), Backups: [BACKUP_PROGRAM] },
  MySQL: { ...checked("mysql", MYSQL_CHECKS), ...watched(MYSQL_CONDITIONS), Backups: [CLONE_LOADED] },
};
const GROUPS = Object.values(TABLES).flatMap((table) => Object.values(table));
const REFERENCE = new URL("../../../docs/reference/", import.meta.url).pathname;

/** Lists each code once. Conditions have a page of their own. */
function rowOf([title, table]: [string, Record<string, Rows>]): string {
  const rows = Object.entries(table).flatMap(([group, each]) => (group === CONDITIONS ? [] : each));
  const stopping = new Set(rows.filter(({ setup }) => setup === "stops").map(({ code }) => code));
  const codes = [...new Set(rows.map(({ code }) => code))];
  return `| ${title} | ${codes.map((code) => `\`${code}\`${stopping.has(code) ? "†" : ""}`).join(", ")} |\n`;
}

test("the reference page lists the codes of all requirements that an agent checks", async () => {
  const page = `${REFERENCE}requirements.md`;
  const head = "| checked on | codes |\n|---|---|\n";
  const [introduction] = readFileSync(page, "utf8").split(head);
  await expect(introduction + head + Object.entries(TABLES).map(rowOf).join("")).toMatchFileSnapshot(page);
});

test("each requirement's code is well-formed and unique in its group", () => {
  for (const rows of GROUPS) {
    const codes = rows.map(({ code }) => code);
    expect(codes.filter((code, at) => codes.indexOf(code) !== at || !/^[a-z][a-z\d-]*$/.test(code))).toEqual([]);
  }
});

test("a requirement that cannot be evaluated reports that, and the others are still evaluated", async () => {
  const rows = [
    { code: "broken", must: "", evaluate: () => Promise.reject(new Error("no answer")) },
    { code: "absent", must: "", evaluate: () => [] },
    { code: "each", line: "slot *", must: "", evaluate: () => ({ ...passing("kept"), subject: "$&" }) },
  ];
  expect(await evaluateRequirements(rows, null, failing)).toEqual([
    { code: "broken", name: "broken", ok: false, level: "fail", found: "could not be checked: no answer" },
    { code: "each", name: "slot $&", subject: "$&", ok: true, level: "ok", found: "kept" },
  ]);
});
