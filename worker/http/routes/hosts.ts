/** The hosts of a dataservice: listing, adding, changing and removing members and router hosts. */
import { createRoute, z, type OpenAPIHono } from "@hono/zod-openapi";
import {
  zConnectorOrder,
  zHostAdded,
  zHostRemoved,
  zHosts,
  zMemberChange,
  zMemberConfiguration,
  zMemberToAdd,
  zReplacement,
  zRouterToAdd,
  zSiteChange,
} from "#shared/protocol/hosts.ts";
import type { App } from "../env.ts";
import { coordinator, makeChange } from "../objects.ts";
import { HttpProblem, unwrap } from "../problems.ts";
import { body, json, errorResponses, SECURITY, WAITS_FOR_HOSTS, zPath, zIdempotencyHeader } from "./common.ts";
import { zName } from "#shared/domain/wire/common.ts";

const members = "/v1/dataservices/{s}/members";
const routers = "/v1/dataservices/{s}/routers";
const zPathWithMember = zPath.extend({ m: zName.describe("the member's name") });
const zPathWithRouter = zPath.extend({ r: zName.describe("the router host's name") });

const listHosts = createRoute({
  operationId: "listHosts",
  method: "get",
  path: "/v1/dataservices/{s}/hosts",
  summary: "The hosts of a dataservice, and how its members are configured",
  security: SECURITY,
  request: { params: zPath },
  responses: { 200: json(zHosts, "By name"), ...errorResponses },
});

const addMember = createRoute({
  operationId: "addMember",
  method: "post",
  path: members,
  summary: "Add a member",
  description:
    "Answers the token of its agent, this once. The member becomes ONLINE when its server replicates from the primary.",
  security: SECURITY,
  request: { headers: zIdempotencyHeader, params: zPath, body: body(zMemberToAdd) },
  responses: { 201: json(zHostAdded, "Added"), ...errorResponses },
});

const changeMember = createRoute({
  operationId: "changeMember",
  method: "patch",
  path: `${members}/{m}`,
  summary: "Change how a member is configured",
  security: SECURITY,
  request: { headers: zIdempotencyHeader, params: zPathWithMember, body: body(zMemberChange) },
  responses: { 200: json(zMemberConfiguration, "Changed"), ...errorResponses },
});

const removeMember = createRoute({
  operationId: "removeMember",
  method: "delete",
  path: `${members}/{m}`,
  summary: "Remove a member",
  description: `Its agent's tokens are revoked. Its server is not touched, and stays read-only. ${WAITS_FOR_HOSTS}`,
  security: SECURITY,
  request: {
    headers: zIdempotencyHeader,
    params: zPathWithMember,
    query: z.object({
      force: z.enum(["true", "false"]).default("false").describe("also a former primary that may still accept writes"),
    }),
  },
  responses: { 200: json(zHostRemoved, "Removed"), ...errorResponses },
});

const replaceMember = createRoute({
  operationId: "replaceMember",
  method: "post",
  path: `${members}/{m}/replace`,
  summary: "Give the name of a member or router to a new host",
  description: `Revokes the tokens of the old host, and answers that of the new one, this once. ${WAITS_FOR_HOSTS}`,
  security: SECURITY,
  request: { headers: zIdempotencyHeader, params: zPathWithMember, body: body(zReplacement) },
  responses: { 201: json(zHostAdded, "Replaced"), ...errorResponses },
});

const addRouter = createRoute({
  operationId: "addRouter",
  method: "post",
  path: routers,
  summary: "Add a host that carries only a connector",
  description: "Answers the token of its agent, this once.",
  security: SECURITY,
  request: { headers: zIdempotencyHeader, params: zPath, body: body(zRouterToAdd) },
  responses: { 201: json(zHostAdded, "Added"), ...errorResponses },
});

const orderConnector = createRoute({
  operationId: "orderConnector",
  method: "patch",
  path: `${routers}/{r}`,
  summary: "Take a host's connector offline, or put it online again",
  description: `\`drain\` refuses new clients, and \`offline\` also ends open sessions. ${WAITS_FOR_HOSTS}`,
  security: SECURITY,
  request: { headers: zIdempotencyHeader, params: zPathWithRouter, body: body(zConnectorOrder) },
  responses: { 200: json(zConnectorOrder, "Ordered"), ...errorResponses },
});

const removeRouter = createRoute({
  operationId: "removeRouter",
  method: "delete",
  path: `${routers}/{r}`,
  summary: "Remove a router host",
  security: SECURITY,
  request: { headers: zIdempotencyHeader, params: zPathWithRouter },
  responses: { 200: json(zHostRemoved, "Removed"), ...errorResponses },
});

const changeSite = createRoute({
  operationId: "changeSite",
  method: "patch",
  path: "/v1/dataservices/{s}/sites",
  summary: "Put hosts into a site",
  description: `\`sites\` in the status of the dataservice shows all. ${WAITS_FOR_HOSTS}`,
  security: SECURITY,
  request: { headers: zIdempotencyHeader, params: zPath, body: body(zSiteChange) },
  responses: { 200: json(zSiteChange, "Changed"), ...errorResponses },
});

const announceRestart = createRoute({
  operationId: "announceRestart",
  method: "post",
  path: "/v1/dataservices/{s}/hosts/{host}/restart",
  summary: "Announce a restart of a host's agent",
  description:
    "Needs the token of that host's agent. If the host has the primary, its running agent gets a lease of 30 s with its next poll, and is not suspected for that long.",
  security: SECURITY,
  request: { params: zPath.extend({ host: zName.describe("the host that the token belongs to") }) },
  responses: { 202: json(z.object({}), "Noted"), ...errorResponses },
});

const announceJoining = createRoute({
  operationId: "announceJoining",
  method: "post",
  path: "/v1/dataservices/{s}/hosts/{host}/joining",
  summary: "Announce that a joining host is cloning",
  description: "Needs the token of that host's agent. If that is a join line's, it stays valid for at least 30 min.",
  security: SECURITY,
  request: announceRestart.request,
  responses: { 200: json(z.object({}), "Noted"), ...errorResponses },
});

export function serveHosts(app: OpenAPIHono<App>): void {
  app.openapi(announceJoining, async (c) => {
    const { s, host } = c.req.valid("param");
    unwrap(await coordinator(c, s).announceJoining(c.var.caller, host));
    return c.json({}, 200);
  });

  app.openapi(announceRestart, async (c) => {
    const { s, host } = c.req.valid("param");
    unwrap(await coordinator(c, s).announceRestart(c.var.caller, host));
    return c.json({}, 202);
  });

  app.openapi(changeSite, async (c) => {
    const { s } = c.req.valid("param");
    const input = c.req.valid("json");
    unwrap(await makeChange(c, coordinator(c, s), "changeHosts", c.var.caller, { kind: "set-site", ...input }));
    return c.json(input, 200);
  });

  app.openapi(listHosts, async (c) => {
    const { s } = c.req.valid("param");
    const hosts = unwrap(await coordinator(c, s).hosts(c.var.caller));
    return c.json(hosts, 200);
  });

  app.openapi(addMember, async (c) => {
    const { s } = c.req.valid("param");
    const { name: host, ...input } = c.req.valid("json");
    const change = { kind: "add-member", name: host, ...input } as const;
    const token = unwrap(await makeChange(c, coordinator(c, s), "changeHosts", c.var.caller, change));
    return c.json({ host, token: requireToken(token) }, 201);
  });

  app.openapi(changeMember, async (c) => {
    const { s, m: name } = c.req.valid("param");
    const object = coordinator(c, s);
    const change = { kind: "set-member", name, ...c.req.valid("json") } as const;
    unwrap(await makeChange(c, object, "changeHosts", c.var.caller, change));
    const hosts = unwrap(await object.hosts(c.var.caller));
    const changed = hosts.members.find((member) => member.name === name);
    if (!changed) throw new HttpProblem("unknown-member", `'${name}' was removed meanwhile`);
    return c.json(changed, 200);
  });

  app.openapi(removeMember, async (c) => {
    const { s, m: name } = c.req.valid("param");
    const force = c.req.valid("query").force === "true";
    unwrap(await makeChange(c, coordinator(c, s), "changeHosts", c.var.caller, { kind: "remove-member", name, force }));
    return c.json({ removed: name }, 200);
  });

  app.openapi(replaceMember, async (c) => {
    const { s, m: host } = c.req.valid("param");
    const change = { kind: "replace-member", name: host, force: c.req.valid("json").force } as const;
    const token = unwrap(await makeChange(c, coordinator(c, s), "changeHosts", c.var.caller, change));
    return c.json({ host, token: requireToken(token) }, 201);
  });

  app.openapi(addRouter, async (c) => {
    const { s } = c.req.valid("param");
    const { name: host, site } = c.req.valid("json");
    const token = unwrap(
      await makeChange(c, coordinator(c, s), "changeHosts", c.var.caller, { kind: "add-router", name: host, site }),
    );
    return c.json({ host, token: requireToken(token) }, 201);
  });

  app.openapi(orderConnector, async (c) => {
    const { s, r: name } = c.req.valid("param");
    const { order } = c.req.valid("json");
    const change = { kind: "order-connector", name, order } as const;
    unwrap(await makeChange(c, coordinator(c, s), "changeHosts", c.var.caller, change));
    return c.json({ order }, 200);
  });

  app.openapi(removeRouter, async (c) => {
    const { s, r: name } = c.req.valid("param");
    unwrap(await makeChange(c, coordinator(c, s), "changeHosts", c.var.caller, { kind: "remove-router", name }));
    return c.json({ removed: name }, 200);
  });
}

function requireToken(token: string | null): string {
  if (token === null)
    throw new HttpProblem("internal", "a host was added without a token: make one with `token create`");
  return token;
}
