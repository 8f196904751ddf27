/** Prometheus' text format. Whether Prometheus reads it: test/servers/interfaces/monitoring.shard.test.ts. */
import { expect, test } from "vitest";
import { type Metric, buildEnumSamples, renderMetrics } from "#shared/protocol/prometheus.ts";

const SIZE: Metric<{ of: string; size: number | null }> = {
  name: "size_bytes",
  type: "gauge",
  help: "How large it is.\nIn \\ bytes.",
  readSamples: ({ of, size }) => [{ labels: { of }, value: size }],
};

test("each metric is rendered once with all its samples, omitting unknown values", () => {
  const views = [
    { of: "a", size: 1.5 },
    { of: "b", size: null },
    { of: "c", size: Infinity },
  ];
  const text = [
    "# HELP size_bytes How large it is.\\nIn \\\\ bytes.",
    "# TYPE size_bytes gauge",
    'size_bytes{of="a"} 1.5',
    'size_bytes{of="c"} +Inf',
    "",
  ];
  expect(renderMetrics([SIZE], views)).toBe(text.join("\n"));
  expect(renderMetrics([SIZE], [])).toBe("");
});

test("quotes, backslashes and line breaks in a label value are escaped", () => {
  const [, , line] = renderMetrics([SIZE], [{ of: 'a "b"\\\nc{}', size: 1 }]).split("\n");
  expect(line).toBe('size_bytes{of="a \\"b\\"\\\\\\nc{}"} 1');
});

test("an enum metric has one sample per state, with 1 for the current state", () => {
  expect(buildEnumSamples("state", ["up", "down"], "down", { host: "db1" })).toEqual([
    { labels: { host: "db1", state: "up" }, value: 0 },
    { labels: { host: "db1", state: "down" }, value: 1 },
  ]);
});
