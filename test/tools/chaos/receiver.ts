/** The receiver of webhooks: a process on the hosts' bridge, which no fault reaches. It prints the alarms as history. */
import { createServer } from "node:http";
import { json } from "node:stream/consumers";
import { type Alarm, monotonicMs, type Entry } from "./history.ts";

export interface ReceiverOptions {
  host: string;
  port: number;
  originMs: number;
}

interface Body {
  type: string;
  data: Pick<Alarm, "code" | "member" | "severity" | "detail">;
}

const { host, port, originMs } = JSON.parse(process.argv[2] ?? "") as ReceiverOptions;
const now = () => monotonicMs() - originMs;
const note = (entry: Entry) => process.stdout.write(`${JSON.stringify(entry)}\n`);

function take(id: string, { type, data: { code, member, severity, detail } }: Body): void {
  const to = { "problem-raised": "raised" as const, "problem-resolved": "resolved" as const }[type];
  if (to) note({ kind: "alarm", atMs: now(), id, to, code, member, severity, detail });
}

createServer((request, response) => {
  json(request)
    .then((body) => take(String(request.headers["webhook-id"]), body as Body))
    // A coordinator may lose its power in the middle of a request.
    .catch(() => (response.statusCode = 400))
    .finally(() => response.end());
}).listen(port, host, () => note({ kind: "listening", atMs: now() }));

// It does not outlive the run.
process.stdin.resume().on("end", () => process.exit());
