/** What the page says about sessions that bypass the connectors, and about jobs that a switch waits for. Spec: SWITCH-13 */
import { expect, test } from "vitest";
import type { Status } from "#shared/protocol/api.ts";
import { CutForecast } from "../../../worker/web/views/cut-forecast.tsx";
import { Operation } from "../../../worker/web/views/operation.tsx";
import { datasource, status } from "../cli/statuses.ts";

const statusWith = (given: Partial<Status>) =>
  status({ datasources: [datasource("db1", {})], primary: "db1", ...given });

/** Renders components without a browser. Each heading and paragraph ends a line. */
function renderText(node: unknown): string {
  if (Array.isArray(node)) return node.map(renderText).join("");
  if (!(node instanceof Object)) return typeof node === "string" ? node : "";
  const { type, props } = node as { type: string | ((props: object) => unknown); props: { children?: unknown } };
  if (typeof type === "function") return renderText(type(props));
  return renderText(props.children) + (type === "h2" || type === "p" ? "\n" : "");
}

const renderLines = (node: unknown) => renderText(node).trimEnd().split("\n");

test("the status page names the sessions that bypass the connectors, with the remedy", () => {
  const directSessions = [
    { address: "", users: "cron", count: 1, total: 1 },
    { address: "10.0.0.5", users: "app,report", count: 3, total: 12 },
  ];
  expect(renderLines(CutForecast({ status: statusWith({ directSessions }) }))).toEqual([
    "Sessions in a switch or a failover",
    "A switch would leave clients of db1 on a replica, because they bypass the connectors: " +
      "1 session on the Unix socket (user=cron); at least 3 of 12 sessions from 10.0.0.5 (user=app,report).",
    "Clients that write must connect to a connector's port. Use 127.0.0.1, because localhost can mean the server's socket.",
  ]);
});

test("the status page omits the section on sessions that bypass the connectors if none are reported", () => {
  expect(CutForecast({ status: statusWith({ directSessions: [] }) })).toBeNull();
  expect(CutForecast({ status: statusWith({}) })).toBeNull();
});

test("the status page names the open transactions of scheduled jobs that a switch waits for", () => {
  const job = { user: "app", database: "shop", isIdle: false };
  const oldest = [
    { ...job, session: 7, client: "pg_cron", ageMs: 12_500 },
    { ...job, session: 8, client: "event", ageMs: 2_000 },
  ];
  const operation = { op: 4, kind: "switch", step: "preparing", transactions: { count: 3, oldest } };
  expect(renderLines(Operation({ status: statusWith({ operation }), onAction: null })).slice(2)).toEqual([
    "session 7 (user=app, database=shop, client=pg_cron), open for 12 s, active",
    "session 8 (user=app, database=shop, client=event), open for 2 s, active",
    "and 1 more",
  ]);
});
