/** Every problem of every table, on every surface. Spec: PROBLEM-1, PROBLEM-2, PROBLEM-4 */
import { execFileSync, spawnSync } from "node:child_process";
import { globSync, mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect, onTestFinished, test } from "vitest";
import { computeMeasures } from "#shared/core/cluster/views/measures.ts";
import { NONE_RAISED, type ProblemEvent, reviewProblems } from "#shared/core/cluster/problems/raised.ts";
import { evaluateReadiness } from "#shared/core/cluster/views/readiness.ts";
import { buildStatus } from "#shared/core/cluster/views/status.ts";
import { type Problem, buildProblem, type ProblemRow } from "#shared/domain/problems/declare.ts";
import { type Status, zStatus } from "#shared/protocol/api.ts";
import { renderStatusNotes, renderReadiness } from "../../../cli/render/problems.ts";
import { Problems } from "../../../worker/web/views/problems.tsx";
import { computeWriteVerdict } from "../../../worker/web/verdict.ts";
import { METRICS } from "../../../worker/http/metrics.ts";
import { toEventLine } from "../../../worker/object/events.ts";
import { composeDelivery } from "../../../worker/webhooks/templates.ts";
import type { StoredWebhook } from "../../../worker/webhooks/webhook-table.ts";
import { runningCluster } from "../core/builders.ts";
import { live } from "../core/living.ts";
import { ROOT } from "../../support/runner/suites.ts";

const isTable = (value: unknown): value is Record<string, ProblemRow> =>
  value instanceof Object && Object.values(value).some((row) => row instanceof Object && "example" in row);

const modules = await Promise.all(
  globSync(join(ROOT, "shared/domain/problems/*.ts")).map((path) => import(path) as Promise<object>),
);
const ALL: Problem[] = modules
  .flatMap((module) => Object.values(module).filter(isTable))
  .flatMap((table) => Object.entries(table).map(([code, { example }]) => buildProblem(table, code, example as never)));

const cluster = runningCluster();
live(cluster, 20_000);
const { state } = cluster;

const statusWith = (problem: Problem): Status => zStatus.parse({ ...buildStatus(state, "mon1"), problems: [problem] });

/** The events while a problem lasts for a minute, and for a minute after that. */
function eventsOf(problem: Problem): ProblemEvent[] {
  let raised = NONE_RAISED;
  return Array.from({ length: 120 }, (_, second) => {
    const now = { ...state, live: { ...state.live, wallMs: state.live.wallMs + second * 1_000 } };
    const review = reviewProblems(raised, now, second < 60 ? [problem] : []);
    ({ raised } = review);
    return review.events;
  }).flat();
}

function bodiesOf(events: ProblemEvent[], template: StoredWebhook["template"]): Record<string, unknown>[] {
  const webhook = { id: "1", template, events: null, routingKey: "key", outage: null } as StoredWebhook;
  return events.flatMap((event, id) => {
    const { body, outage } = composeDelivery(webhook, { id, event, dataservice: "alpha", wallMs: 0 });
    webhook.outage = outage;
    return body === null ? [] : (JSON.parse(body) as Record<string, unknown>);
  });
}

function seriesOf(problem: Problem, dataservice: string): string[] {
  const webhooks = { pending: 0, dead: 0, oldestPendingWallMs: null };
  const measured = { status: statusWith(problem), measures: computeMeasures(state), webhooks };
  return METRICS.filter(({ name }) => name.startsWith("interrex_problem")).flatMap(({ name, readSamples }) =>
    readSamples({ dataservice, measured }).map(({ labels = {} }) => {
      const pairs = Object.entries(labels).map(([key, value]) => `${key}="${value}"`);
      return `${name}{${pairs.join()}}`;
    }),
  );
}

function textOf(node: unknown): string {
  if (Array.isArray(node)) return node.map(textOf).join("");
  if (typeof node === "string") return node;
  return node instanceof Object ? textOf((node as { props: { children: unknown } }).props.children) : "";
}

test("the monitoring tests' sample problems include no-candidate, writes-lost and backup-failed", () => {
  expect(ALL.map(({ code }) => code)).toEqual(expect.arrayContaining(["no-candidate", "writes-lost", "backup-failed"]));
});

test.each(ALL)(
  "the problem $code is shown, exported as a metric, and notified once when raised and once when resolved",
  (problem) => {
    const { code, member, severity, detail } = problem;
    const status = statusWith(problem);
    expect(renderStatusNotes(status, Infinity)).toContain(detail);
    expect(renderReadiness({ ...evaluateReadiness(state), findings: [problem] }, Infinity)).toContain(detail);
    expect(textOf(Problems({ status, onAction: null }))).toContain(severity + detail);
    expect(computeWriteVerdict(status).tone === "good").toBe(severity !== "critical" || code === "writes-lost");
    const labels = `dataservice="alpha",code="${code}",member="${member ?? ""}"`;
    expect(seriesOf(problem, "alpha")).toEqual([
      `interrex_problem{${labels}}`,
      `interrex_problem_info{${labels},severity="${severity}"}`,
    ]);

    const events = eventsOf(problem);
    const data = { code, member, severity, detail };
    expect(bodiesOf(events, "standard")).toMatchObject([
      { type: "problem-raised", data },
      { type: "problem-resolved", data },
    ]);
    for (const event of events) expect(toEventLine({ id: 1, wallMs: 0, event }).text).toContain(detail);
    const chat = bodiesOf(events, "slack").map(({ text }) => String(text).split(" ")[0]?.toLowerCase());
    expect(chat).toEqual(severity === "info" ? [] : [severity, "resolved"]);
    const pages = bodiesOf(events, "pagerduty");
    expect(pages.map((body) => body["event_action"])).toEqual(severity === "critical" ? ["trigger", "resolve"] : []);
    expect(pages[0]?.["dedup_key"]).toBe(pages[1]?.["dedup_key"]);
  },
);

/** Their alerts read the metric that the problem is computed from. */
const OWN_METRICS: Record<string, (dataservice: string) => { series: string; values: string }[]> = {
  "standby-missing": (s) => [{ series: `interrex_standby_up{dataservice="${s}"}`, values: "0x70" }],
  "replica-behind": (s) => [{ series: `interrex_member_lag_seconds{dataservice="${s}"}`, values: "87x70" }],
  "not-automatic": (s) => [{ series: `interrex_policy{dataservice="${s}",policy="automatic"}`, values: "0x70" }],
  "backup-failed": (s) => [{ series: `interrex_backup_failed{dataservice="${s}"}`, values: "1x70" }],
  "backup-old": (s) => [
    { series: `interrex_backup_age_seconds{dataservice="${s}"}`, values: "2x70" },
    { series: `interrex_backup_max_age_seconds{dataservice="${s}"}`, values: "1x70" },
  ],
};

test.skipIf(spawnSync("promtool", ["--version"]).status !== 0)(
  "each problem fires one alert, within a minute if it is critical (skipped where promtool is not installed)",
  { timeout: 120_000 },
  () => {
    const each = ALL.map((problem, index) => ({ problem, dataservice: `${problem.code}-${index}` }));
    const firing = (minutes: number, selector: string, those: typeof each) => ({
      eval_time: `${minutes}m`,
      expr: `count by (dataservice) (ALERTS{alertstate="firing",${selector}})`,
      exp_samples: those.map(({ dataservice }) => ({ labels: `{dataservice="${dataservice}"}`, value: 1 })),
    });
    const critical = each.filter(({ problem }) => problem.severity === "critical");
    const rules = {
      rule_files: [join(ROOT, "monitoring/alerts.yml")],
      evaluation_interval: "30s",
      tests: [
        {
          interval: "1m",
          input_series: each.flatMap(({ problem, dataservice }) =>
            seriesOf(problem, dataservice)
              .map((series) => ({ series, values: "1x70" }))
              .concat(problem.severity === "critical" ? [] : (OWN_METRICS[problem.code]?.(dataservice) ?? [])),
          ),
          promql_expr_test: [firing(1, 'severity="critical"', critical), firing(62, "", each)],
        },
      ],
    };
    const directory = mkdtempSync(join(tmpdir(), "interrex-alerts-"));
    onTestFinished(() => rmSync(directory, { recursive: true }));
    const path = join(directory, "test.json");
    writeFileSync(path, JSON.stringify(rules));
    expect(execFileSync("promtool", ["test", "rules", path], { encoding: "utf8" })).toContain("SUCCESS");
  },
);
