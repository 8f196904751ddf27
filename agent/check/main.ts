/** The process in which an agent checks its host (`on-request.ts`). It sends the results to the coordinator itself. */
import { createInterface } from "node:readline";
import { CHECK_TIMEOUT_MS } from "#shared/domain/host-check.ts";
import { USER_AGENT } from "#shared/domain/version.ts";
import { fetchBy, wayTo } from "#shared/net/way.ts";
import { Addresses, configuredFor } from "../coordinator/addresses.ts";
import type { CheckOrder } from "./on-request.ts";
import { checkResults } from "./results.ts";

async function report(order: CheckOrder): Promise<void> {
  const config = configuredFor(order.config, new Addresses(order.config).current);
  const { coordinator, dataservice, host, token } = config;
  const results = await checkResults(order);
  const way = wayTo(coordinator, config);
  // The token is sent to the coordinator only.
  const response = await fetchBy(way, `v1/dataservices/${dataservice}/hosts/${host}/check`, {
    method: "PUT",
    headers: { authorization: `Bearer ${token}`, "user-agent": USER_AGENT.agent, "content-type": "application/json" },
    body: JSON.stringify({ id: order.id, results }),
    redirect: "manual",
    signal: AbortSignal.timeout(CHECK_TIMEOUT_MS),
  });
  if (!response.ok) throw new Error(`the coordinator answers ${response.status}`);
}

function fail(error: unknown): never {
  process.stderr.write(String(error));
  process.exit(1);
}

setTimeout(() => fail("timed out"), CHECK_TIMEOUT_MS);
createInterface({ input: process.stdin })
  .once("line", (line) => void report(JSON.parse(line) as CheckOrder).then(() => process.exit(0), fail))
  .once("close", () => process.exit(0));
