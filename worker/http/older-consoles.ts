/**
 * Adapts responses for older consoles. A released console ignores unknown fields, but rejects the whole response if a
 * known field has an unknown value. Such values are therefore left out.
 */
import type { Context } from "hono";
import type { Status, WebhookLine } from "#shared/protocol/api.ts";

/**
 * Whether the request comes from a console older than version 0.`minor`. Returns false for the first release, which
 * does not send its version.
 */
function isConsoleBefore(c: Context, minor: number): boolean {
  const [, found] = /^interrex-console\/0\.(\d+)\./.exec(c.req.header("User-Agent") ?? "") ?? [];
  return found !== undefined && Number(found) < minor;
}

export function adaptWebhookToConsole<Webhook extends WebhookLine>(c: Context, webhook: Webhook): Webhook {
  const isUnknown = (webhook.template === "teams" || webhook.template === "heartbeat") && isConsoleBefore(c, 5);
  return isUnknown ? { ...webhook, template: undefined } : webhook;
}

export function adaptStatusToConsole(c: Context, status: Status): Status {
  const { founding } = status;
  // Consoles before 0.4 do not know this `obstacle` code. They print only the sentence that explains it, so they lose
  // nothing without it.
  const isUnknown = founding?.obstacle === "host-only-watches" && isConsoleBefore(c, 4);
  return isUnknown ? { ...status, founding: { ...founding, obstacle: null } } : status;
}
