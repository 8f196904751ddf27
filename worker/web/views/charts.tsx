/** The charts of replica lag, and of the growth of the primary's log. */
import { useEffect, useRef, useState } from "hono/jsx/dom";
import uPlot from "uplot";
import { formatDurationInAnyUnit } from "#shared/domain/durations.ts";
import type { LogUnit } from "#shared/domain/position.ts";
import type { Sample, Samples } from "#shared/protocol/api.ts";
import { formatBytes, formatClock, timeOfDay } from "../format.ts";
import { type ResourceSource, useResource } from "../resource.ts";
import { logGrowth, findPrimaryChanges, withGaps } from "../series.ts";

const HEIGHT_PX = 170;
const AXIS_PX = 62;
const TIME_AXIS_PX = 28;
const COLOURS = 5;
/** A chart covers at least this range, so that the ticks of its axes have distinct labels. */
const MIN_X_RANGE_SECONDS = 60;
const MIN_Y_RANGE = 10;
const DAY_MS = 86_400_000;
const RANGES = { Hour: 0, Day: DAY_MS, Week: 7 * DAY_MS };
/** The interval between two stored samples of the week. */
const WEEK_SAMPLE_INTERVAL_MS = 300_000;
const DAY_AND_TIME = { weekday: "short", hour: "2-digit", minute: "2-digit", timeZone: "UTC" } as const;

interface Line {
  name: string;
  /** An index into the five line colours. */
  colour: number;
  /** One for each sample. */
  values: (number | null)[];
}

interface ChartsProps {
  source: ResourceSource;
  hour: Sample[];
  members: string[];
  /** The unit in which log positions are counted. */
  unit: LogUnit;
}

export function Charts({ source, hour, members, unit }: ChartsProps) {
  const [rangeMs, setRangeMs] = useState(RANGES.Hour);
  const week = useResource<Samples>(
    { ...source, version: "" },
    rangeMs > 0 ? "samples?range=week" : null,
    WEEK_SAMPLE_INTERVAL_MS,
  );
  const nowMs = hour.at(-1)?.wallMs ?? 0;
  const stored = week.value?.samples.filter(({ wallMs }) => nowMs - rangeMs < wallMs && wallMs < nowMs) ?? [];
  const gapMs = rangeMs > 0 ? 3 * WEEK_SAMPLE_INTERVAL_MS : undefined;
  const samples = withGaps(stored.length > 0 ? [...stored, ...hour.slice(-1)] : hour, gapMs);
  const latencies = members
    .map((name, index) => ({
      name,
      colour: index % COLOURS,
      values: samples.map(({ latencyMs }) => latencyMs[name] ?? null),
    }))
    .filter(({ values }) => values.some((value) => value !== null));
  const growth = [{ name: "written", colour: 0, values: logGrowth(samples, gapMs) }];
  const seconds = samples.map(({ wallMs }) => wallMs / 1_000);
  const marks = findPrimaryChanges(samples).map((wallMs) => wallMs / 1_000);
  return (
    <div class="charts">
      <div class="choice" role="group" aria-label="Range of the charts">
        {Object.entries(RANGES).map(([name, ms]) => (
          <button
            key={name}
            type="button"
            aria-pressed={ms === rangeMs ? "true" : "false"}
            onClick={() => setRangeMs(ms)}
          >
            {name}
          </button>
        ))}
        {samples[0] ? <span class="soft">Data since {formatClock(samples[0].wallMs)}</span> : null}
        <span class="trouble">{week.errorText}</span>
      </div>
      <Chart title="Lag of the replicas" lines={latencies} seconds={seconds} marks={marks} format={lagText} />
      <Chart title="Writes" lines={growth} seconds={seconds} marks={marks} format={createRateFormatter(unit)} />
    </div>
  );
}

/** Long lags stay in seconds, because the ticks of the axis are round numbers only in seconds. */
function lagText(ms: number): string {
  return ms < 60_000 ? formatDurationInAnyUnit(ms) : `${Math.round(ms / 1_000)} s`;
}

function createRateFormatter(unit: LogUnit): (perSecond: number) => string {
  return (perSecond) => (unit === "bytes" ? `${formatBytes(perSecond)}/s` : `${Math.round(perSecond)} tx/s`);
}

interface ChartProps {
  title: string;
  lines: Line[];
  seconds: number[];
  /** When another member became the primary. */
  marks: number[];
  format: (value: number) => string;
}

function Chart({ title, lines, seconds, marks, format }: ChartProps) {
  const container = useRef<HTMLDivElement>(null);
  const chart = useRef<uPlot | null>(null);
  const marked = useRef<number[]>(marks);
  marked.current = marks;
  /** The index of the sample under the pointer, or null to show the newest. */
  const [pointed, setPointed] = useState<number | null>(null);
  const names = lines.map(({ name }) => name).join(" ");
  useEffect(() => {
    const element = container.current;
    if (!element) return;
    const draw = (): void => {
      chart.current?.destroy();
      const options = buildPlotOptions(element, { lines, format, marks: () => marked.current, point: setPointed });
      chart.current = new uPlot(options, toPlotData(seconds, lines), element);
    };
    draw();
    const resized = new ResizeObserver(() => chart.current?.setSize({ width: element.clientWidth, height: HEIGHT_PX }));
    resized.observe(element);
    const scheme = matchMedia("(prefers-color-scheme: dark)");
    scheme.addEventListener("change", draw);
    return () => {
      scheme.removeEventListener("change", draw);
      resized.disconnect();
      chart.current?.destroy();
      chart.current = null;
    };
  }, [names]);
  useEffect(() => chart.current?.setData(toPlotData(seconds, lines)), [seconds.length, seconds.at(-1), names]);
  const shownSeconds = pointed === null ? undefined : seconds[pointed];
  return (
    <section aria-label={title}>
      <header class="row">
        <h2>{title}</h2>
        <span class="soft">{shownSeconds === undefined ? "now" : formatClock(shownSeconds * 1_000)}</span>
      </header>
      <div class="card">
        <ul class="legend">
          {lines.map(({ name, colour, values }) => {
            const value = values.at(pointed ?? -1) ?? null;
            return (
              <li key={name}>
                <span class={`swatch line-${colour}`} aria-hidden="true" /> {name}{" "}
                <b>{value === null ? "no data" : format(value)}</b>
              </li>
            );
          })}
        </ul>
        <div ref={container} aria-hidden="true" />
      </div>
    </section>
  );
}

function toPlotData(seconds: number[], lines: Line[]): uPlot.AlignedData {
  return [seconds, ...lines.map(({ values }) => values)];
}

interface PlotInput extends Pick<ChartProps, "lines" | "format"> {
  marks: () => number[];
  point: (sample: number | null) => void;
}

function buildPlotOptions(element: HTMLElement, { lines, format, marks, point }: PlotInput): uPlot.Options {
  const style = getComputedStyle(element);
  const colour = (name: string) => style.getPropertyValue(name).trim();
  const axis = {
    stroke: colour("--soft"),
    font: `11px ${style.fontFamily}`,
    grid: { stroke: colour("--line"), width: 1 },
    ticks: { show: false },
  };
  return {
    width: element.clientWidth,
    height: HEIGHT_PX,
    padding: [8, 18, 0, 0],
    tzDate: (seconds) => uPlot.tzDate(new Date(seconds * 1_000), "Etc/UTC"),
    legend: { show: false },
    cursor: { y: false, sync: { key: "time" }, drag: { x: false, y: false } },
    scales: {
      x: { range: (_, min, max) => [Math.min(min, max - MIN_X_RANGE_SECONDS), max] },
      y: { range: (_, __, max) => [0, Math.max(MIN_Y_RANGE, max * 1.1)] },
    },
    axes: [
      {
        ...axis,
        size: TIME_AXIS_PX,
        grid: { show: false },
        space: 70,
        values: (_, ticks, __, ___, step) => ticks.map(createTimeFormatter(step)),
      },
      { ...axis, size: AXIS_PX, space: 36, values: (_, ticks) => ticks.map(format) },
    ],
    series: [
      {},
      ...lines.map((line) => ({ stroke: colour(`--line-${line.colour}`), width: 1.5, points: { show: false } })),
    ],
    hooks: {
      setCursor: [({ cursor: { idx } }) => point(idx ?? null)],
      drawAxes: [(plot) => drawMarks(plot, marks(), colour("--soft"))],
    },
  };
}

/** `14:05`; with seconds where the ticks are close, and with the day where they are far apart. */
function createTimeFormatter(stepSeconds: number): (seconds: number) => string {
  if (stepSeconds >= 12 * 3_600) return (seconds) => new Date(seconds * 1_000).toLocaleString("en-GB", DAY_AND_TIME);
  const length = stepSeconds < 60 ? "HH:MM:SS".length : "HH:MM".length;
  return (seconds) => timeOfDay(seconds * 1_000).slice(0, length);
}

/** A dashed line where the primary changed. */
function drawMarks(plot: uPlot, marks: number[], colour: string): void {
  const {
    ctx,
    bbox: { top, height },
  } = plot;
  ctx.save();
  ctx.strokeStyle = colour;
  ctx.setLineDash([4, 4]);
  for (const mark of marks) {
    const x = Math.round(plot.valToPos(mark, "x", true));
    ctx.beginPath();
    ctx.moveTo(x, top);
    ctx.lineTo(x, top + height);
    ctx.stroke();
  }
  ctx.restore();
}
