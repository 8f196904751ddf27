/** docs/reference/ says what the tables of the code say. `npm run docs` rewrites its generated parts. */
import { globSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { expect, test } from "vitest";
import type * as z from "zod";
import { type CommandRow, OPERATOR_CHANGES, OPERATOR_COMMANDS, POSTCONDITIONS } from "#shared/domain/commands.ts";
import { formatSeconds } from "#shared/domain/durations.ts";
import {
  BOOTSTRAP_PROBLEMS,
  COORDINATOR_PROBLEMS,
  FAILOVER_FORECASTS,
  FAILOVER_RISKS,
} from "#shared/domain/problems/dataservice.ts";
import { buildProblem, type ProblemRow } from "#shared/domain/problems/declare.ts";
import { MEMBER_PROBLEMS, REFUSAL_PROBLEMS, STATE_PROBLEMS } from "#shared/domain/problems/members.ts";
import { OUTAGE_PROBLEMS, PRIMARY_PROBLEMS } from "#shared/domain/problems/primary.ts";
import { ERRANT_PROBLEMS, SERVER_PROBLEMS, UNLOGGED_PROBLEMS } from "#shared/domain/problems/servers.ts";
import { CONFIG_PROBLEMS } from "#shared/domain/problems/config.ts";
import { STREAM_PROBLEMS } from "#shared/domain/problems/streams.ts";
import { SETTINGS, toSettingName } from "#shared/domain/settings.ts";
import { lostHostWaitMs, type Timing, TIMING_NAMES, TIMINGS, toleranceMs } from "#shared/domain/timing.ts";
import type { DatasourceStatus } from "#shared/protocol/api.ts";
import { ERRORS } from "#shared/protocol/errors.ts";
import { TOPICS } from "#shared/protocol/event-filter.ts";
import { TABLES, zConfig } from "../../../agent/config/keys.ts";
import type { CommandSpec } from "../../../cli/commands/command.ts";
import { COMMANDS } from "../../../cli/commands/table.ts";
import { renderCommandHelp } from "../../../cli/render/help.ts";
import { reasonText } from "../../../cli/render/reason.ts";
import { EVENTS } from "../../../worker/object/events.ts";
import { ROOT } from "../../support/runner/suites.ts";
import { BACKUP_WARNINGS, SITE_PROBLEMS } from "#shared/domain/problems/disasters.ts";
import { DIFFERENCE_PROBLEMS } from "#shared/domain/problems/differences.ts";
import { ADOPTION_PROBLEMS, WATCH_PROBLEMS } from "#shared/domain/problems/watch.ts";

const code = (text: string): string => `\`${text}\``;

function table(head: string[], rows: string[][]): string {
  const line = (cells: string[]): string => `| ${cells.map((cell) => cell.replaceAll("|", "\\|")).join(" | ")} |`;
  return [line(head), `|${"---|".repeat(head.length)}`, ...rows.map(line)].join("\n");
}

/** The start of the messages of a whole table, which its heading already says. */
const COMMON_START = /^(?:Nobody can write: alpha has no primary\.|alpha is not bootstrapped yet:) /;

/** Leaves the remedies out, because `ls` prints them with the real names. */
function problems(rows: Record<string, ProblemRow>, nameOf = code): string {
  const lines = Object.entries(rows).map(([name, { note, example, severity: rule }]) => {
    const { severity, detail, remedy } = buildProblem(rows, name, example as never);
    expect(remedy).not.toMatch(/\bundefined\b/);
    return [nameOf(name), typeof rule === "string" ? severity : "varies", detail.replace(COMMON_START, ""), note];
  });
  return table(["code", "severity", "example", "note"], lines);
}

function stateOnScreen(cause: string): string {
  if (cause === "offline") return `${code(cause)}: \`OFFLINE\``;
  const datasource = { member: "db2", reason: { kind: cause, to: "db2" }, cause } as unknown as DatasourceStatus;
  return `${code(cause)}: ${code(`(${reasonText(datasource, "alpha")})`)}`;
}

function commandRow(spec: CommandSpec): string[] {
  expect(renderCommandHelp(spec)).not.toMatch(/\bundefined\b/);
  const aliases = spec.aliases.map((alias) => `; also ${code(alias)}`).join("");
  return [
    code(`${spec.name} ${spec.operands}`.trim()),
    `${spec.summary}${aliases}${spec.isExpert ? " (asks first)" : ""}`,
    spec.options.map(({ flags }) => code(/--[\w-]+/.exec(flags)?.[0] ?? flags)).join(" "),
  ];
}

/** Joins the names that have the same text into one row. */
function rowsByText(entries: [name: string, text: string][]): [names: string, text: string][] {
  return [...new Set(entries.map(([, text]) => text))].map((text) => [
    entries.flatMap(([name, other]) => (other === text ? name : [])).join(", "),
    text,
  ]);
}

function postconditions(head: string, rows: [name: string, ensures: CommandRow["ensures"]][]): string {
  return table(
    [head, "what holds after success"],
    rowsByText(rows.map(([name, ensures]) => [code(name), ensures.map((each) => POSTCONDITIONS[each]).join(" ")])),
  );
}

function keys(schema: z.ZodObject): string {
  const rows = Object.entries<z.ZodType>(schema.shape).filter(([key]) => !TABLES[key] || schema !== zConfig);
  const lines = rows.map(([key, type]) => {
    const { success, data } = type.safeParse(undefined);
    return [code(key), success ? (JSON.stringify(data) ?? "") : "required", type.description ?? "undefined"];
  });
  return table(["key", "default", "meaning"], lines);
}

const COMMON_SETTINGS = [
  "autoRejoin",
  "autoRebuild",
  "transactionWaitMs",
  "maxLatencyMs",
  "maxLossBytes",
  "maxLossTransactions",
  "siteFailover",
  "syncSite",
  "maxBackupAgeMs",
  "verifyBackupEveryMs",
  "allowedDifferences",
];
const TIMING_SETTINGS = Object.keys(TIMINGS.fast);

function settings(names: string[]): string {
  return table(
    ["setting", "default", "minimum", "meaning"],
    Object.entries(SETTINGS)
      .filter(([key]) => names.includes(key))
      .map(([key, row]) => [
        code(toSettingName(key)) + (row.anyTime ? "" : "†"),
        JSON.stringify(row.default),
        String(row.min ?? ""),
        row.meaning,
      ]),
  );
}

function byDurability(msOf: typeof toleranceMs, timing: Timing): string {
  return `${formatSeconds(msOf(timing, "async"))} / ${formatSeconds(msOf(timing, "sync"))}`;
}

const PARTS: Record<string, () => string> = {
  commands: () =>
    [...new Set(COMMANDS.map(({ group }) => group))]
      .map((group) => {
        const rows = COMMANDS.filter((spec) => spec.group === group).map(commandRow);
        return `## ${group}\n\n${table(["command", "what it does", "options"], rows)}`;
      })
      .join("\n\n"),
  "settings-common": () => settings(COMMON_SETTINGS),
  "settings-timing": () => settings(TIMING_SETTINGS),
  timings: () =>
    table(
      [
        "`rex set timing`",
        "tolerates, async / sync",
        "waits for a lost host, async / sync",
        "window of asynchronous loss",
      ],
      Object.entries(TIMINGS).map(([name, timing]) => [
        code(name),
        byDurability(toleranceMs, timing),
        byDurability(lostHostWaitMs, timing),
        formatSeconds(timing.ttlMs),
      ]),
    ),
  "timing-values": () =>
    table(
      ["setting", ...TIMING_NAMES.map(code)],
      TIMING_SETTINGS.map((key) =>
        [code(toSettingName(key))].concat(TIMING_NAMES.map((name) => String(TIMINGS[name][key as keyof Timing]))),
      ),
    ),
  settings: () =>
    settings(Object.keys(SETTINGS).filter((key) => ![...COMMON_SETTINGS, ...TIMING_SETTINGS].includes(key))),
  "agent-toml": () =>
    Object.entries<z.ZodType>(zConfig.shape).reduce(
      (text, [name, { description }]) =>
        TABLES[name] ? `${text}\n\n## [${name}]\n\n${description}\n\n${keys(TABLES[name])}` : text,
      keys(zConfig),
    ),
  outages: () => problems(OUTAGE_PROBLEMS),
  primary: () => problems(PRIMARY_PROBLEMS),
  coordinator: () => problems(COORDINATOR_PROBLEMS),
  states: () => problems(STATE_PROBLEMS, stateOnScreen),
  members: () => problems({ ...MEMBER_PROBLEMS, ...CONFIG_PROBLEMS }),
  streams: () => problems(STREAM_PROBLEMS),
  refusals: () => problems(REFUSAL_PROBLEMS),
  servers: () => problems({ ...SERVER_PROBLEMS, ...ERRANT_PROBLEMS, ...UNLOGGED_PROBLEMS }),
  watched: () => problems(WATCH_PROBLEMS),
  adoption: () => problems(ADOPTION_PROBLEMS),
  bootstrap: () => problems(BOOTSTRAP_PROBLEMS),
  forecasts: () => problems(FAILOVER_FORECASTS),
  risks: () => problems({ ...FAILOVER_RISKS, ...DIFFERENCE_PROBLEMS }),
  sites: () => problems(SITE_PROBLEMS),
  backups: () => problems(BACKUP_WARNINGS),
  events: () => {
    const kinds = (topic: string, isInternal: boolean) =>
      Object.entries(EVENTS).flatMap(([kind, row]) =>
        row[0] === topic && row.length > 2 === isInternal ? code(kind) : [],
      );
    return table(
      ["topic", "kinds", "internal kinds"],
      TOPICS.map((topic) => [code(topic), kinds(topic, false).join(", "), kinds(topic, true).join(", ")]),
    );
  },
  "operator-commands": () =>
    postconditions(
      "command",
      Object.entries<CommandRow>(OPERATOR_COMMANDS).map(([name, { ensures }]) => [name, ensures]),
    ),
  "operator-changes": () =>
    postconditions(
      "request, as typed in the console",
      Object.values(OPERATOR_CHANGES).map(({ typed, ensures }) => [typed, ensures]),
    ),
  errors: () => {
    const statuses = Object.entries(ERRORS).map(([name, { status, retryable }]): [string, string] => [
      code(name),
      `${status}${retryable ? ", retryable" : ""}`,
    ]);
    statuses.sort(([, a], [, b]) => a.localeCompare(b));
    return table(
      ["status", "codes"],
      rowsByText(statuses).map(([names, status]) => [status, names]),
    );
  },
};

const GENERATED = /<!-- generated: ([\w-]+) -->[^]*?<!-- end -->/g;
const PAGES = globSync(["docs/reference/*.md", "docs/operate/switching.md"], { cwd: ROOT });
const read = (path: string): string => readFileSync(join(ROOT, path), "utf8");

test.each(PAGES)("%s is up to date", async (path) => {
  const page = read(path).replaceAll(
    GENERATED,
    (_, name: string) => `<!-- generated: ${name} -->\n\n${PARTS[name]?.()}\n\n<!-- end -->`,
  );
  expect(page).not.toMatch(/\bundefined\b/);
  await expect(page).toMatchFileSnapshot(join(ROOT, path));
});

test("every generated table appears on a page", () => {
  const shown = PAGES.flatMap((path) => [...read(path).matchAll(GENERATED)].map(([, name]) => name));
  expect(new Set(shown)).toEqual(new Set(Object.keys(PARTS)));
});
