/**
 * A PostgreSQL server that exists only in its agent's reports. No client writes to it, and every task completes
 * immediately.
 */
import { type ServerView, type Task, UNOBSERVED_SERVER } from "#shared/core/member/state.ts";
import type { TaskOutcome } from "#shared/core/shell/ports.ts";
import type { Endpoint, Upstream } from "#shared/domain/messages.ts";
import type { MemberName } from "#shared/domain/names.ts";
import { formatLsn, type Position } from "#shared/domain/position.ts";

const SYSTEM_ID = "7000000000000000001";
const FIRST_BYTE = 0x300_0100n;
/** How many bytes of WAL a promotion writes. */
const RECORD_BYTES = 0x100n;

export class SimulatedServer {
  readonly endpoint: Endpoint;
  isRunning = true;
  /** The server's host is gone. Replicas notice that only after a timeout. */
  isLost = false;
  readonly #all: ReadonlyMap<MemberName, SimulatedServer>;
  #isWritable: boolean;
  #upstream: Upstream | null = null;
  #log: { timeline: number; end: bigint; history: Position["history"] } = { timeline: 1, end: FIRST_BYTE, history: [] };

  constructor(name: MemberName, isWritable: boolean, all: ReadonlyMap<MemberName, SimulatedServer>) {
    this.endpoint = { host: `${name}.invalid`, port: 5432 };
    this.#isWritable = isWritable;
    this.#all = all;
  }

  view(): ServerView {
    const source = this.#upstream && this.#all.get(this.#upstream.member);
    const streaming = this.isRunning && source?.isRunning === true;
    if (streaming && source.#log.end > this.#log.end) this.#log = source.#log;
    const { timeline, end, history } = this.#log;
    const lsn = formatLsn(end);
    const writable = this.#isWritable;
    return {
      ...UNOBSERVED_SERVER,
      report: this.isRunning ? { state: "running", inRecovery: !writable, writable } : { state: "stopped" },
      engineVersion: "18.0",
      systemId: SYSTEM_ID,
      position: { engine: "postgres", systemId: SYSTEM_ID, timeline, lsn, history },
      isWhole: true,
      applied: Number(end),
      latencyMs: this.isRunning ? 0 : null,
      receiver: { streaming, configured: this.#upstream },
      tail: this.isRunning ? null : { timeline, lsn },
    };
  }

  run(task: Task): TaskOutcome {
    switch (task.kind) {
      case "promote":
        this.#promote(task.timeline);
        break;
      case "follow":
        this.#upstream = task.upstream;
        break;
      case "freeze":
        this.#upstream = null;
        break;
      case "fence":
        this.isRunning = false;
        break;
      case "start":
        [this.isRunning, this.#isWritable] = [true, false];
        if (task.isAlone) this.#upstream = null;
        break;
      case "ask-upstream":
        return { ok: true, value: this.#probeUpstream(task.upstream) };
      case "adopt":
      case "settle":
      case "sync":
        break;
      case "fetch-tail":
      case "prepare":
      case "provision":
      case "rebuild":
      case "reopen":
      case "restart":
      case "shut":
        return { ok: false, code: "not-supported", detail: "this server is simulated" };
    }
    return { ok: true };
  }

  #promote(timeline: number): void {
    const { timeline: ended, end, history } = this.#log;
    this.#log = {
      timeline,
      end: end + RECORD_BYTES,
      history: [...history, { timeline: ended, endLsn: formatLsn(end) }],
    };
    this.#upstream = null;
    this.#isWritable = true;
  }

  #probeUpstream({ member }: Upstream): string {
    const other = this.#all.get(member);
    if (!other?.isRunning || other.isLost) return "no-answer";
    return other.#isWritable ? "writable" : "read-only";
  }
}
