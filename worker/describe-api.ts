/**
 * The texts of `/openapi.json` and `/docs`. `scripts/build/api.mjs` runs this ahead of time, because it takes more CPU
 * time than Cloudflare's free plan allows a request.
 */
import { docsPage } from "./http/docs-page.ts";
import app from "./index.ts";

const document = app.getOpenAPI31Document({
  openapi: "3.1.0",
  info: { title: "Interrex coordinator", version: "1", description: "Who is primary, and who may write." },
});

export default { OPENAPI: JSON.stringify(document), DOCS: docsPage(document) };
