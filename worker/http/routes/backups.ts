/** `/v1/dataservices/{s}/backups`: the last ones, a new one, and its cancellation. */
import { zBackup, zBackups, zBackupSpec } from "#shared/protocol/backups.ts";
import { createRoute, type OpenAPIHono } from "@hono/zod-openapi";
import type { App } from "../env.ts";
import { coordinator, makeChange } from "../objects.ts";
import { valueOf } from "../problems.ts";
import { body, json, refused, SECURITY, WAITS_FOR_HOSTS, zPath, zRepeatable } from "./parts.ts";

const path = "/v1/dataservices/{s}/backups";

const listBackups = createRoute({
  operationId: "listBackups",
  method: "get",
  path,
  summary: "The last backups",
  description:
    "`backups` is what was made, not what the tool's repository still holds. `archive` is what can be recovered.",
  security: SECURITY,
  request: { params: zPath },
  responses: { 200: json(zBackups, "Newest first"), ...refused },
});

const beginBackup = createRoute({
  operationId: "beginBackup",
  method: "post",
  path,
  summary: "Have a member make a backup",
  description: "By the tool that its own configuration names. A backup is no operation, and holds none up.",
  security: SECURITY,
  request: { headers: zRepeatable, params: zPath, body: body(zBackupSpec) },
  responses: { 202: json(zBackup, "Begun: the list shows its progress"), ...refused },
});

const cancelBackup = createRoute({
  operationId: "cancelBackup",
  method: "post",
  path: `${path}/cancel`,
  summary: "Cancel the backup under way",
  description: WAITS_FOR_HOSTS,
  security: SECURITY,
  request: { headers: zRepeatable, params: zPath },
  responses: { 202: json(zBackup, "Cancelled; `done` if it was complete before its agent heard of that"), ...refused },
});

export function serveBackups(app: OpenAPIHono<App>): void {
  app.openapi(listBackups, async (c) => {
    const { s } = c.req.valid("param");
    return c.json(valueOf(await coordinator(c, s).backups(c.var.caller)), 200);
  });

  app.openapi(beginBackup, async (c) => {
    const { s } = c.req.valid("param");
    const request = { kind: "begin", job: "backup", member: c.req.valid("json").member ?? null } as const;
    return c.json(valueOf(await makeChange(c, coordinator(c, s), "requestJob", c.var.caller, request)), 202);
  });

  app.openapi(cancelBackup, async (c) => {
    const { s } = c.req.valid("param");
    const object = coordinator(c, s);
    const cancelled = valueOf(
      await makeChange(c, object, "requestJob", c.var.caller, { kind: "cancel", job: "backup" }),
    );
    const listed = await object.jobs(c.var.caller, "backup");
    return c.json((listed.ok && listed.value.find(({ id }) => id === cancelled.id)) || cancelled, 202);
  });
}
