/** Tells the coordinator what this host is doing, outside its polls. */
import { explainCloudflareResponse } from "#shared/domain/cloudflare.ts";
import { USER_AGENT } from "#shared/domain/version.ts";
import { fetchFrom, createHttpTarget } from "#shared/net/http-target.ts";
import type { AgentConfig } from "../../config/config.ts";
import { Addresses, configuredFor } from "./addresses.ts";
import { describeFailure } from "./failures.ts";

/** Returns null on success, or the reason why the coordinator did not record the announcement. */
export async function announce(
  config: AgentConfig,
  what: "restart" | "joining",
  timeoutMs: number,
): Promise<string | null> {
  const target = configuredFor(config, new Addresses(config).current);
  const why = await fetchFrom(
    createHttpTarget(target.coordinator, target),
    `v1/dataservices/${config.dataservice}/hosts/${config.host}/${what}`,
    {
      method: "POST",
      headers: { authorization: `Bearer ${config.token}`, "user-agent": USER_AGENT.agent },
      redirect: "manual",
      signal: AbortSignal.timeout(timeoutMs),
    },
  ).then(
    readRefusal,
    (error: unknown) => `does not answer (${describeFailure((error as Error | null)?.cause ?? error)})`,
  );
  return why === null ? null : `${target.coordinator} ${why}`;
}

async function readRefusal(response: Response): Promise<string | null> {
  const problem = explainCloudflareResponse(
    response,
    await response
      .clone()
      .text()
      .catch(() => ""),
  );
  if (problem) return `is not reached: ${problem.detail}: ${problem.remedy}`;
  const { detail = "" } = (await response.json().catch(() => ({}))) as { detail?: string };
  return response.ok ? null : `answers ${response.status} ${detail}`.trim();
}
