/** Prometheus' text format. Whether Prometheus reads it: test/servers/interfaces/monitoring.shard.test.ts. */
import { expect, test } from "vitest";
import { type Metric, buildEnumSamples, renderMetrics } from "#shared/protocol/prometheus.ts";

const SIZE: Metric<{ of: string; size: number | null }> = {
  name: "size_bytes",
  type: "gauge",
  help: "How large it is.\nIn \\ bytes.",
  readSamples: ({ of, size }) => [{ labels: { of }, value: size }],
};

test("every metric comes once, with the samples of all, and without those that are not known", () => {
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

test("a label holds any text as text", () => {
  const [, , line] = renderMetrics([SIZE], [{ of: 'a "b"\\\nc{}', size: 1 }]).split("\n");
  expect(line).toBe('size_bytes{of="a \\"b\\"\\\\\\nc{}"} 1');
});

test("a state is one of several", () => {
  expect(buildEnumSamples("state", ["up", "down"], "down", { host: "db1" })).toEqual([
    { labels: { host: "db1", state: "up" }, value: 0 },
    { labels: { host: "db1", state: "down" }, value: 1 },
  ]);
});
