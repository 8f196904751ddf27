import { spawnSync } from "node:child_process";
import { expect, test } from "vitest";
import { logEvent, throttleRenewals } from "../../../../agent/process/log.ts";
import type { MemberLogEvent } from "#shared/core/member/state.ts";

function lineOf(reason: MemberLogEvent, format: "json" | "text" = "json"): { level: string; text: string } | undefined {
  const lines: { level: string; text: string }[] = [];
  const at = (level: string) => (_data: unknown, text?: string) => void lines.push({ level, text: text ?? "" });
  logEvent({ debug: at("debug"), info: at("info"), warn: at("warn"), error: at("error") }, reason, format);
  return lines[0];
}

test.each([
  [["db3"], "db3 has not promised; start its agent in time"],
  [["db2", "db3"], "db2, db3 have not promised; start their agents in time"],
])(
  "if members (%s) have not promised to let the primary write without the coordinator, the agent logs who, and when writes will stop",
  (of, who) => {
    expect(lineOf({ kind: "promise-missing", epoch: 4, of, leftMs: 2_830 })).toEqual({
      level: "warn",
      text: `the right to write ends in 3 s, and the server is then closed until all members or the coordinator answer: ${who}, or bring the coordinator back. To write without both, run \`rex agent continue\` on this host, now or later: it says who is still missing`,
    });
  },
);

test("a fence is logged as 'fencing' in JSON logs, and in text logs as a sentence, which is a warning unless the fence was commanded", () => {
  const fencing = { kind: "fencing", releases: 4, cause: "lease-lost" } as const;
  expect(lineOf(fencing)).toEqual({ level: "info", text: "fencing" });
  expect(lineOf(fencing, "text")).toEqual({
    level: "warn",
    text: "fencing the server to end epoch 4: its lease has expired",
  });
  expect(lineOf({ ...fencing, cause: "commanded" }, "text")?.level).toBe("info");
});

/** What a process writes to stderr. `journal`: an expression for JOURNAL_STREAM, in which `own` names that stderr. */
function logged(format: string, journal: string): string[] {
  const program = `
    import { fstatSync } from "node:fs";
    import { pino } from "pino";
    import { buildLoggerOptions, LogStream, createStderrStream } from "./agent/process/log.ts";
    const own = fstatSync(2).dev + ":" + fstatSync(2).ino;
    process.env.JOURNAL_STREAM = ${journal};
    const log = pino(buildLoggerOptions("${format}", "db1"), new LogStream(createStderrStream(), () => {}));
    log.info({ peer: { host: "db2", port: 7 }, connector: null }, "agent started");
    log.warn({ why: "no route\\n<0>to host" }, "two\\nlines");`;
  const cwd = new URL("../../../../", import.meta.url);
  const { stderr } = spawnSync(process.execPath, ["--no-warnings", "--input-type=module", "-e", program], {
    cwd,
    encoding: "utf8",
  });
  return stderr.trimEnd().split("\n");
}

test("text logs have one line per entry, with a priority prefix in the journal, and time and level elsewhere", () => {
  const [started, warned] = ["agent started (peer.host=db2, peer.port=7)", 'two lines (why="no route\\n<0>to host")'];
  expect(logged("text", "own")).toEqual([`<6>${started}`, `<4>${warned}`]);
  const elsewhere = logged("text", '"8:1"').map((line) => line.replace(/^\d{4}-[\d:.T-]+Z /, "TIME "));
  expect(elsewhere).toEqual([`TIME INFO: ${started}`, `TIME WARNING: ${warned}`]);
});

test("JSON logs get no priority prefix in the journal", () => {
  expect(logged("json", "own").map((line) => JSON.parse(line) as unknown)).toMatchObject([
    { level: 30, host: "db1", msg: "agent started" },
    { level: 40, host: "db1" },
  ]);
});

test("promises that are renewed every second are logged once a minute, and at once when they change", () => {
  let second = 0;
  const seconds: number[] = [];
  const tell = throttleRenewals(
    () => seconds.push(second),
    () => second * 1_000,
  );
  for (; second < 150; second += 1)
    tell({ kind: "promises-held", epoch: 1, by: second < 130 ? ["db2", "db3"] : ["db2"] });
  expect(seconds).toEqual([0, 60, 120, 130]);
});
