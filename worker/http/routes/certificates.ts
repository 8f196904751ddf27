/** The dataservice's CA: its own certificate, and those that it issues for connectors. */
import { createRoute, type OpenAPIHono } from "@hono/zod-openapi";
import { zAuthorityCertificate, zCertificate, zCertificateRequest } from "#shared/protocol/certificates.ts";
import type { App } from "../env.ts";
import { coordinator } from "../objects.ts";
import { unwrap } from "../problems.ts";
import { body, json, errorResponses, SECURITY, zPath } from "./common.ts";
import { zName } from "#shared/domain/wire/common.ts";

const showAuthority = createRoute({
  operationId: "showAuthority",
  method: "get",
  path: "/v1/dataservices/{s}/ca",
  summary: "The certificate of the dataservice's CA",
  description: "Clients verify connectors that end TLS with it. It changes only with the coordinator's secret.",
  security: SECURITY,
  request: { params: zPath },
  responses: { 200: json(zAuthorityCertificate, "For `sslrootcert` and `--ssl-ca`"), ...errorResponses },
});

const issueCertificate = createRoute({
  operationId: "issueCertificate",
  method: "post",
  path: "/v1/dataservices/{s}/hosts/{host}/certificate",
  summary: "Issue a certificate for a host's connector",
  description: "Needs the token of that host's agent. The certificate is valid for 45 days. Nothing is stored.",
  security: SECURITY,
  request: {
    params: zPath.extend({ host: zName.describe("the host that the token belongs to") }),
    body: body(zCertificateRequest),
  },
  responses: { 200: json(zCertificate, "Signed by the dataservice's CA"), ...errorResponses },
});

export function serveCertificates(app: OpenAPIHono<App>): void {
  app.openapi(showAuthority, async (c) => {
    const { s } = c.req.valid("param");
    return c.json(unwrap(await coordinator(c, s).authority(c.var.caller)), 200);
  });

  app.openapi(issueCertificate, async (c) => {
    const { s, host } = c.req.valid("param");
    const certificate = unwrap(await coordinator(c, s).certify(c.var.caller, host, c.req.valid("json")));
    return c.json({ certificate }, 200);
  });
}
