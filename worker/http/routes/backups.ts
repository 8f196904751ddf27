/** `/v1/dataservices/{s}/backups` and `/verifications`: lists recent jobs, starts a job, and cancels it. */
import { JOB_NOUNS, type ListedJobKind } from "#shared/domain/jobs.ts";
import {
  type Backup,
  type BackupList,
  JOB_LISTS,
  zBackup,
  zBackups,
  zBackupSpec,
  zVerifications,
} from "#shared/protocol/backups.ts";
import { createRoute, type OpenAPIHono, type z } from "@hono/zod-openapi";
import type { App } from "../env.ts";
import { coordinator, makeChange } from "../objects.ts";
import { unwrap } from "../problems.ts";
import { body, json, errorResponses, SECURITY, WAITS_FOR_HOSTS, zPath, zIdempotencyHeader } from "./common.ts";
import { LISTED_JOB_KINDS } from "#shared/domain/wire/limits.ts";

const JOB_DOCS = {
  backup: {
    name: "Backup",
    zList: zBackups,
    list: "`backups` is what was made, not what the tool's repository still holds. `archive` is what can be recovered.",
    deed: "take a backup",
    begin: "By the tool that its own configuration names. A backup is no operation, and holds none up.",
  },
  verify: {
    name: "Verification",
    zList: zVerifications,
    list: "`label` names the backup. One that has failed its verification does not count as good.",
    deed: "verify the newest backup",
    begin:
      "It restores the backup into a scratch directory, replays the archive, and reads every table. No operation waits for it.",
  },
} satisfies Record<ListedJobKind, object>;

export function serveBackups(app: OpenAPIHono<App>): void {
  for (const job of LISTED_JOB_KINDS) serveJobs(app, job);
}

function buildJobRoutes(job: ListedJobKind) {
  const { name, zList, deed, ...descriptions } = JOB_DOCS[job];
  const path = `/v1/dataservices/{s}/${JOB_LISTS[job]}`;
  const list = createRoute({
    operationId: `list${name}s`,
    method: "get",
    path,
    summary: `The last ${JOB_LISTS[job]}`,
    description: descriptions.list,
    security: SECURITY,
    request: { params: zPath },
    responses: {
      200: json<z.ZodType<Partial<BackupList> & { verifications?: Backup[] }>>(zList, "Newest first"),
      ...errorResponses,
    },
  });
  const begin = createRoute({
    operationId: `begin${name}`,
    method: "post",
    path,
    summary: `Have a member ${deed}`,
    description: descriptions.begin,
    security: SECURITY,
    request: { headers: zIdempotencyHeader, params: zPath, body: body(zBackupSpec) },
    responses: { 202: json(zBackup, "Begun: the list shows its progress"), ...errorResponses },
  });
  const cancel = createRoute({
    operationId: `cancel${name}`,
    method: "post",
    path: `${path}/cancel`,
    summary: `Cancel the ${JOB_NOUNS[job]} under way`,
    description: WAITS_FOR_HOSTS,
    security: SECURITY,
    request: { headers: zIdempotencyHeader, params: zPath },
    responses: {
      202: json(zBackup, "Cancelled; `done` if it was complete before its agent heard of that"),
      ...errorResponses,
    },
  });
  return { list, begin, cancel };
}

function serveJobs(app: OpenAPIHono<App>, job: ListedJobKind): void {
  const { list, begin, cancel } = buildJobRoutes(job);

  app.openapi(list, async (c) => {
    const { s } = c.req.valid("param");
    const { jobs, ...rest } = unwrap(await coordinator(c, s).jobs(c.var.caller, job));
    return c.json({ [JOB_LISTS[job]]: jobs, ...rest }, 200);
  });

  app.openapi(begin, async (c) => {
    const { s } = c.req.valid("param");
    const request = { kind: "begin", job, member: c.req.valid("json").member ?? null } as const;
    return c.json(unwrap(await makeChange(c, coordinator(c, s), "requestJob", c.var.caller, request)), 202);
  });

  app.openapi(cancel, async (c) => {
    const { s } = c.req.valid("param");
    const object = coordinator(c, s);
    const cancelled = unwrap(await makeChange(c, object, "requestJob", c.var.caller, { kind: "cancel", job }));
    const listed = await object.jobs(c.var.caller, job);
    return c.json((listed.ok && listed.value.jobs.find(({ id }) => id === cancelled.id)) || cancelled, 202);
  });
}
