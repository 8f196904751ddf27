/**
 * A real Prometheus scrapes a real dataservice by the configuration of docs/operate/monitoring.md: it understands the metrics, evaluates the
 * alerts, and has an answer to every question of the Grafana dashboard.
 */
import { spawnSync } from "node:child_process";
import { existsSync, mkdirSync, readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { describe, expect, test } from "vitest";
import { example } from "../../support/harness/hosts/page.ts";
import { OwnedChild } from "../../support/harness/child.ts";
import type { RealCluster } from "../../support/harness/cluster.ts";
import { POSTGRES } from "../../support/harness/database.ts";
import { MARIADB } from "../../support/harness/mariadb.ts";
import { fixedPorts } from "../../support/harness/ports.ts";
import { Stage } from "../../support/harness/stage.ts";
import { notYet, until } from "../../support/harness/until.ts";

const PROMETHEUS = "/usr/bin/prometheus";
const ROOT = new URL("../../../", import.meta.url);
const ASK_MS = 5_000;
const POLL_LIMITS = { deadlineMs: 30_000, everyMs: 200 };

interface Answered {
  status: string;
  data: unknown;
}

interface Dashboard {
  annotations: { list: { expr: string }[] };
  panels: { targets?: { expr: string }[] }[];
}

const read = (path: string): string => readFileSync(new URL(path, ROOT), "utf8");

/** The example of the manual, with this cluster's addresses. */
function configFor(cluster: RealCluster, tokenFile: string): string {
  const agents = [...cluster.hosts.values()].map(({ plan }) => `"127.0.0.1:${plan.monitoringPort}"`);
  const { text } = example("prometheus");
  const config = text
    // As the page says for a coordinator without TLS.
    .replaceAll(/^ +(?:scheme|tls_config):.*\n/gm, "")
    .replace("/etc/prometheus/interrex.token", tokenFile)
    .replace("10.77.0.10:8787", new URL(cluster.coordinator.url).host)
    .replace(/\["10\.77\.0\.11[^\]]*\]/, `[${agents.join(", ")}]`)
    .replace("interrex-alerts.yml", new URL("monitoring/alerts.yml", ROOT).pathname);
  return `global: { scrape_interval: 1s, scrape_timeout: 1s, evaluation_interval: 1s }\n${config}`;
}

/** The dashboard asks for lag and writes in both units, and an engine has one. */
const ENGINES = [
  { database: POSTGRES, otherUnit: "_transactions" },
  { database: MARIADB, otherUnit: "_bytes" },
];

describe.skipIf(!existsSync(PROMETHEUS))("Prometheus (skipped where it is not installed)", () => {
  test.for(ENGINES)(
    "parses the metrics of $database.title, and answers the dashboard's queries",
    async (engine, { onTestFinished }) => {
      const stage = await Stage.open(() => {}, engine.database);
      onTestFinished(async () => expect(await stage.end()).toEqual([]));
      const cluster = await stage.cluster({ isMonitored: true });
      const directory = join(cluster.directory, "prometheus");
      mkdirSync(directory);
      const token = await cluster.createToken("viewer", "prometheus");
      writeFileSync(join(directory, "token"), `${token}\n`, { mode: 0o600 });
      writeFileSync(join(directory, "prometheus.yml"), configFor(cluster, join(directory, "token")));
      const [port = 0] = await fixedPorts(1);
      const prometheus = await OwnedChild.start({
        name: "Prometheus",
        command: PROMETHEUS,
        args: [
          `--config.file=${join(directory, "prometheus.yml")}`,
          `--storage.tsdb.path=${join(directory, "data")}`,
          `--web.listen-address=127.0.0.1:${port}`,
        ],
        cwd: directory,
        logFile: join(directory, "prometheus.log"),
      });
      onTestFinished(() => prometheus.end(ASK_MS));

      const ask = async <T>(path: string, parameters: Record<string, string> = {}): Promise<T> => {
        const url = `http://127.0.0.1:${port}/api/v1/${path}?${new URLSearchParams(parameters).toString()}`;
        const response = await fetch(url, { signal: AbortSignal.timeout(ASK_MS) });
        const { status, data } = (await response.json()) as Answered;
        if (status !== "success") throw new Error(`${path} ${JSON.stringify(parameters)}: ${status}`);
        return data as T;
      };
      const query = async (expr: string): Promise<unknown[]> => {
        const asked = expr.replaceAll("$dataservice", "alpha").replaceAll("$__rate_interval", "10s");
        return (await ask<{ result: unknown[] }>("query", { query: asked })).result;
      };
      const untilSome = (expr: string) =>
        until(`an answer to ${expr}`, POLL_LIMITS, async () => {
          const found = await query(expr).catch((error: Error) => error.message);
          return typeof found === "string" || found.length === 0
            ? notYet(`${JSON.stringify(found)}\n${prometheus.logTail()}`)
            : found;
        });

      const { primary, epoch } = await cluster.untilOnline();
      await untilSome(`sum(up) == ${1 + cluster.hosts.size}`);
      await untilSome(`interrex_primary{member="${primary}"} == 1`);
      await cluster.host(primary ?? "").kill();
      const { primary: next } = await cluster.untilPrimary({ afterEpoch: epoch });
      await untilSome(`interrex_primary{member="${next}"} == 1`);
      await untilSome(`interrex_agent_phase{host="${next}",phase="open"} == 1`);
      await untilSome('increase(interrex_failovers_total{outcome="completed"}[1m]) > 0');

      const dashboard = JSON.parse(read("monitoring/dashboard.json")) as Dashboard;
      const asking = [...dashboard.annotations.list, ...dashboard.panels.flatMap(({ targets = [] }) => targets)];
      const questions = asking.map(({ expr }) => expr).filter((expr) => !expr.includes(engine.otherUnit));
      expect(questions.length).toBe(asking.length - 2);
      expect(questions.length).toBeGreaterThan(15);
      // A rate needs two samples.
      for (const expr of questions) await untilSome(expr);
      expect(await ask("label/dataservice/values", { "match[]": "interrex_epoch" })).toEqual(["alpha"]);

      const rules = await until("every rule is evaluated", POLL_LIMITS, async () => {
        const { groups } = await ask<{ groups: { rules: { name: string; health: string; lastError?: string }[] }[] }>(
          "rules",
        );
        const found = groups.flatMap((group) => group.rules);
        return found.some(({ health }) => health === "unknown") ? notYet(JSON.stringify(found)) : found;
      });
      expect(rules.length).toBeGreaterThan(10);
      expect(rules.filter(({ health }) => health !== "ok")).toEqual([]);

      const pages = [cluster.coordinator.url, `http://127.0.0.1:${cluster.host("db2").plan.monitoringPort}`];
      for (const page of pages) {
        const headers = { authorization: `Bearer ${token}` };
        const input = await (await fetch(`${page}/metrics`, { headers, signal: AbortSignal.timeout(ASK_MS) })).text();
        // Also what it merely advises against.
        const { status, stderr } = spawnSync("promtool", ["check", "metrics"], { input, encoding: "utf8" });
        expect({ status, stderr }).toEqual({ status: 0, stderr: "" });
      }
    },
  );
});
