/**
 * Renders Prometheus' text format, version 0.0.4. A client library would count events within one process, but these
 * metrics are read from state that outlives processes. So a table of metrics and this renderer are enough.
 */

export const PROMETHEUS_TYPE = "text/plain; version=0.0.4; charset=utf-8";

export interface MetricSample {
  labels?: Readonly<Record<string, string>>;
  /** Null if the value is unknown. The sample is then omitted. */
  value: number | null;
  /** Only for a summary, which has two samples for each set of labels. */
  suffix?: "_sum" | "_count" | undefined;
}

/** One metric, and how its samples are read from a `T`. */
export interface Metric<T> {
  name: string;
  type: "gauge" | "counter" | "summary";
  help: string;
  readSamples: (view: T) => readonly MetricSample[];
}

/** Renders each metric once, with the samples of all views. */
export function renderMetrics<T>(metrics: readonly Metric<T>[], views: readonly T[]): string {
  return metrics
    .map(({ name, type, help, readSamples }) => {
      const samples = views.flatMap((view) => readSamples(view)).filter(({ value }) => value !== null);
      if (samples.length === 0) return "";
      const lines = samples.map((sample) => formatSample(name, sample));
      return [`# HELP ${name} ${escapeHelp(help)}`, `# TYPE ${name} ${type}`, ...lines, ""].join("\n");
    })
    .join("");
}

/** One sample for each of the values that a label can have: 1 for the present one, and 0 for the others. */
export function buildEnumSamples(
  label: string,
  values: readonly string[],
  current: string,
  labels: Readonly<Record<string, string>>,
): MetricSample[] {
  return values.map((value) => ({ labels: { ...labels, [label]: value }, value: value === current ? 1 : 0 }));
}

function formatSample(name: string, { labels = {}, value, suffix }: MetricSample): string {
  const pairs = Object.entries(labels).map(([label, text]) => `${label}="${escapeLabel(text)}"`);
  return `${name}${suffix ?? ""}${pairs.length > 0 ? `{${pairs.join(",")}}` : ""} ${formatNumber(value ?? Number.NaN)}`;
}

function formatNumber(value: number): string {
  if (Number.isFinite(value)) return String(value);
  return Number.isNaN(value) ? "NaN" : value > 0 ? "+Inf" : "-Inf";
}

function escapeLabel(text: string): string {
  return text.replaceAll("\\", "\\\\").replaceAll('"', '\\"').replaceAll("\n", "\\n");
}

function escapeHelp(text: string): string {
  return text.replaceAll("\\", "\\\\").replaceAll("\n", "\\n");
}
