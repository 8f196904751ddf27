import { explainObjectError } from "#shared/domain/cloudflare.ts";
import { type RpcResult, refuse } from "../rpc-result.ts";
import { StaleInstance } from "./store.ts";

/**
 * Runs `change`, and turns an exception into a refusal. After a failure nothing has changed: the last stored state
 * stays in force. Spec: ID-11
 */
export function attempt<T>(event: string, change: () => T): RpcResult<T> {
  try {
    return { ok: true, value: change() };
  } catch (error) {
    if (error instanceof StaleInstance) return refuse("coordinator-unavailable", `${error.message}: try again`);
    console.error(JSON.stringify({ message: "step failed, nothing persisted", event, error: String(error) }));
    const limit = explainObjectError(String(error));
    if (limit) return refuse("coordinator-unavailable", `${limit.detail}: ${limit.remedy}`);
    return refuse("internal", `handling a ${event} failed and changed nothing: the coordinator's log says why`);
  }
}
