/**
 * A released console ignores a field that it does not know, but refuses a whole response for an unknown value of a field that it
 * knows. So such values are left out for it.
 */
import type { Context } from "hono";
import type { Status, WebhookLine } from "#shared/protocol/api.ts";

/** Whether the request comes from a console before version 0.`minor`. The first release does not name itself. */
function isConsoleBefore(c: Context, minor: number): boolean {
  const [, found] = /^interrex-console\/0\.(\d+)\./.exec(c.req.header("User-Agent") ?? "") ?? [];
  return found !== undefined && Number(found) < minor;
}

export function webhookFor<Webhook extends WebhookLine>(c: Context, webhook: Webhook): Webhook {
  const isUnknown = (webhook.template === "teams" || webhook.template === "heartbeat") && isConsoleBefore(c, 5);
  return isUnknown ? { ...webhook, template: undefined } : webhook;
}

export function statusFor(c: Context, status: Status): Status {
  const { founding } = status;
  // These consoles print only the sentence.
  const isUnknown = founding?.obstacle === "host-only-watches" && isConsoleBefore(c, 4);
  return isUnknown ? { ...status, founding: { ...founding, obstacle: null } } : status;
}
