/** Serves load balancers and Prometheus on the port that is configured in `[monitoring]`. */
import type { Logger } from "pino";
import type { AgentShell } from "#shared/core/shell/shell.ts";
import type { ConnectorReport, OwnDatasource } from "#shared/domain/messages.ts";
import { getLogUnit, type LogUnit } from "#shared/domain/position.ts";
import { PROMETHEUS_TYPE, renderMetrics } from "#shared/protocol/prometheus.ts";
import { bootNowMs, readClocks } from "../../os/clocks.ts";
import { evaluateCheck, CHECKS } from "./checks.ts";
import { type MeasuredHost, METRICS } from "./metrics.ts";
import { jsonResponse, listen, type MonitoringServer, errorResponse, type MonitoringResponse } from "./server.ts";
import { VALUE_TYPES } from "#shared/domain/values.ts";
import type { PollOutcome } from "../coordinator/failures.ts";

export interface MonitoringOptions {
  host: string;
  port: number;
  /** A comma-separated list of `NAME=VALUE`. */
  tags?: string | undefined;
  hasServer: boolean;
  connectorReport: () => ConnectorReport | null;
  moveTotals?: () => MeasuredHost["moves"];
  identity?: () => MeasuredHost["identity"];
  processes?: () => MeasuredHost["processes"];
  log: Pick<Logger, "info" | "error">;
}

/** What monitoring reads from the agent's shell. */
export type ShellView = Pick<AgentShell, "state" | "isStopped">;

const LISTEN_RETRY_MS = 10_000;
/**
 * Patroni's query parameters. In Patroni, `mode` chooses between received and applied lag. Here it is ignored: the
 * applied lag is always used, which is never the smaller one.
 */
const PARAMETERS = ["lag", "replication_state", "mode"];
const TAG = "tag_";

export class Monitoring {
  readonly #options: MonitoringOptions;
  #server: MonitoringServer | null = null;
  #retry: NodeJS.Timeout | null = null;
  #isClosed = false;
  #isBarred = false;
  #datasource: OwnDatasource | null = null;
  /** When the coordinator last replied, and when the last poll ended, on the boot clock. */
  #answeredBootMs: number | null = null;
  #polledBootMs = bootNowMs();
  readonly #polls: MeasuredHost["polls"] = { reply: 0, problem: 0, unreachable: 0 };

  constructor(options: MonitoringOptions) {
    this.#options = options;
  }

  recordPoll(outcome: PollOutcome): void {
    this.#polledBootMs = bootNowMs();
    this.#polls[outcome.kind] += 1;
    // `unauthorized` does not mark this host as barred, because a coordinator with a wrong secret returns that error to
    // every host. Spec: CHECK-2
    if (outcome.kind === "problem" && ["host-barred", "host-replaced"].includes(outcome.code)) this.#isBarred = true;
    if (outcome.kind !== "reply") return;
    this.#isBarred = false;
    this.#answeredBootMs = this.#polledBootMs;
    this.#datasource = outcome.reply.datasource ?? null;
  }

  /**
   * Listens as soon as the port is free. While the port is taken, the agent logs that and keeps running, because
   * exiting would take its server out of service.
   */
  async open(shell: ShellView): Promise<void> {
    const { host, port, log } = this.#options;
    try {
      this.#server = await listen({ host, port }, (path, query) => this.#handleRequest(shell, path, query));
      if (this.#isClosed) return this.close();
      log.info({ host, port: this.#server.port }, "answering load balancers and Prometheus");
    } catch (error) {
      const { code } = error as NodeJS.ErrnoException;
      const complaint = `monitoring.host = "${host}", monitoring.port = ${port}: cannot listen (${code}): choose a free port of this host`;
      if (this.#retry === null) log.error({ complaint }, "load balancers and Prometheus get no answer");
      if (!this.#isClosed) this.#retry = setTimeout(() => void this.open(shell), LISTEN_RETRY_MS);
    }
  }

  close(): void {
    this.#isClosed = true;
    if (this.#retry) clearTimeout(this.#retry);
    this.#server?.close();
  }

  #handleRequest(shell: ShellView, path: string, query: URLSearchParams): MonitoringResponse {
    if (shell.isStopped) return errorResponse(503, "ending", "this agent is ending");
    const view = this.#snapshot(shell);
    if (path === "/metrics") return { status: 200, type: PROMETHEUS_TYPE, body: renderMetrics(METRICS, [view]) };
    const unknown = [...query.keys()].find((key) => !PARAMETERS.includes(key) && !key.startsWith(TAG));
    if (unknown !== undefined) {
      return errorResponse(
        400,
        "invalid-request",
        `${unknown}: there is no such parameter: leave it out, or use ${PARAMETERS.join(", ")} or ${TAG}NAME`,
      );
    }
    const lagText = query.get("lag");
    const unit = getLogUnit(view.state.live.view.engine);
    const maxLag = lagText === null ? null : parseLag(lagText, unit);
    if (lagText !== null && maxLag === null) {
      return errorResponse(400, "invalid-request", `lag: "${lagText}" is no ${LAG_FORMS[unit]}`);
    }
    const ownTags = this.#options.tags?.split(",").map((tag) => tag.trim()) ?? [];
    const tags = [...query].flatMap(([key, value]) => (key.startsWith(TAG) ? `${key.slice(TAG.length)}=${value}` : []));
    const missingTags = tags.filter((tag) => !ownTags.includes(tag));
    const verdict = evaluateCheck(path, view, {
      maxLag,
      missingTags,
      replicationState: query.get("replication_state"),
    });
    if (!verdict) return errorResponse(404, "not-found", `${path} is none of /metrics, ${CHECKS.join(", ")}`);
    const { dataservice, host } = view.state.durable;
    const { isOk, code, detail } = verdict;
    return jsonResponse(isOk ? 200 : 503, { dataservice, host, code, detail });
  }

  #snapshot({ state }: ShellView): MeasuredHost {
    const { hasServer, connectorReport } = this.#options;
    const clocks = readClocks();
    return {
      state,
      clocks,
      coordinator: {
        datasource: this.#datasource,
        answeredMsAgo: this.#answeredBootMs === null ? null : clocks.bootMs - this.#answeredBootMs,
      },
      isBarred: this.#isBarred,
      hasServer,
      connector: connectorReport(),
      polledMsAgo: clocks.bootMs - this.#polledBootMs,
      polls: this.#polls,
      moves: this.#options.moveTotals?.(),
      processes: this.#options.processes?.(),
      identity: this.#options.identity?.(),
    };
  }
}

/** Describes a valid `lag`, for the error message about an invalid one. */
export const LAG_FORMS: Record<LogUnit, string> = {
  bytes: "size: write it as 10MB, or in bytes",
  transactions: "number: write how many transactions of the primary may be missing, such as 1000",
};

/** Returns the lag in `unit`, or null if the text is not a valid lag. */
export function parseLag(text: string, unit: LogUnit): number | null {
  return VALUE_TYPES[unit === "bytes" ? "size" : "count"].parse(text);
}
