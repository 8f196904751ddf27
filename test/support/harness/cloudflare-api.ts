/**
 * A stand-in on 127.0.0.1 for the part of Cloudflare's API that wrangler uses to deploy, with an account on the free plan.
 * It is also the proxy for all https, and answers for the Workers' addresses itself.
 */
import { once } from "node:events";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { createServer, type IncomingMessage } from "node:http";
import { createServer as createSecureServer } from "node:https";
import type { AddressInfo } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { buffer } from "node:stream/consumers";
import { findSecretProblem } from "#shared/domain/secret-text.ts";
import { PROTOCOL_VERSION } from "#shared/domain/version.ts";
import { problem } from "#shared/protocol/errors.ts";
import {
  createIssuer,
  exportPrivateKeyPem,
  exportPublicKeyDer,
  issueAuthority,
  issueServer,
  newKey,
} from "#shared/x509/issue.ts";

const ACCOUNT = "0".repeat(32);
const VERSION = "11111111-1111-1111-1111-111111111111";

interface Upload {
  bindings: { type: string; name: string; text?: string }[];
  keep_bindings?: string[];
  limits?: object;
  migrations?: { new_tag: string };
}

type Outcome = { result: unknown } | { status: number; code: number };

export interface Page {
  status: number;
  headers?: Record<string, string>;
  body: string;
}

const ADDRESSES = ["interrex", "renamed"].map((name) => `${name}.example.workers.dev`);

function createCertificates(): { ca: string; key: string; cert: string } {
  const [issuer, key] = [createIssuer(newKey(), "Mock"), newKey()];
  const validity = { fromMs: Date.now() - 3_600_000, untilMs: Date.now() + 86_400_000 };
  const cert = issueServer(issuer, { name: "mock", publicKey: exportPublicKeyDer(key) }, ADDRESSES, validity);
  return { ca: issueAuthority(issuer, validity), key: exportPrivateKeyPem(key), cert };
}

export class CloudflareApi {
  readonly workers = new Map<string, { secrets: Record<string, string>; uploads: number; tag?: string | undefined }>();
  /** The requests that this mock does not know, and those for other hosts, which it refuses as their proxy. */
  readonly unexpected: string[] = [];
  /** Decides whether a request such as `GET scripts/interrex/secrets` fails, before or after it has had its effect. */
  fails: (request: string) => "before" | "after" | false = () => false;
  /** What the next requests for a Worker's address get in place of its answer. With "closed" there is no handshake. */
  pages: (Page | "closed")[] = [];
  readonly #directory = mkdtempSync(join(tmpdir(), "interrex-cloudflare-"));
  readonly #certificates = createCertificates();
  readonly #edge = createSecureServer(
    { key: this.#certificates.key, cert: this.#certificates.cert },
    (request, response) => {
      const page = this.pages.shift();
      const { status, headers, body } = typeof page === "object" ? page : this.#answerAsWorker(request);
      response.writeHead(status, { server: "cloudflare", ...headers }).end(body);
    },
  );
  readonly #server = createServer((request, response) => {
    void this.#respond(request).then((outcome) => {
      const errors = "code" in outcome ? [{ code: outcome.code, message: "refused by the mock" }] : [];
      response.writeHead("status" in outcome ? outcome.status : 200, { "content-type": "application/json" });
      return response.end(JSON.stringify({ success: errors.length === 0, errors, messages: [], ...outcome }));
    });
  }).on("connect", ({ url }, socket) => {
    if (!ADDRESSES.some((address) => url === `${address}:443`)) {
      this.unexpected.push(`CONNECT ${url}`);
      return void socket.end("HTTP/1.1 403 Forbidden\r\n\r\n");
    }
    socket.on("error", () => {}).write("HTTP/1.1 200 OK\r\n\r\n");
    if (this.pages[0] !== "closed") return void this.#edge.emit("connection", socket);
    this.pages.shift();
    socket.end();
  });

  /** Returns the environment with which wrangler talks to this mock, and to nothing else. */
  async start(): Promise<Record<string, string>> {
    await once(this.#server.listen(0, "127.0.0.1"), "listening");
    const url = `http://127.0.0.1:${(this.#server.address() as AddressInfo).port}`;
    const caFile = join(this.#directory, "ca.pem");
    writeFileSync(caFile, this.#certificates.ca);
    return {
      NODE_EXTRA_CA_CERTS: caFile,
      CLOUDFLARE_API_BASE_URL: url,
      CLOUDFLARE_API_TOKEN: "the-token-of-the-mock",
      CLOUDFLARE_ACCOUNT_ID: ACCOUNT,
      CLOUDFLARE_CF_FETCH_ENABLED: "false",
      WRANGLER_SEND_METRICS: "false",
      WRANGLER_SEND_ERROR_REPORTS: "false",
      // The banner would ask npm's registry for a newer version.
      WRANGLER_HIDE_BANNER: "true",
      npm_config_update_notifier: "false",
      HTTPS_PROXY: url,
      NO_PROXY: "127.0.0.1",
    };
  }

  stop(): void {
    this.#server.close().closeAllConnections();
    rmSync(this.#directory, { recursive: true, force: true });
  }

  /** Answers /healthz and the list of dataservices, by the secrets that the Worker was given. */
  #answerAsWorker({ url, headers }: IncomingMessage): Page {
    const secrets = this.workers.get(headers.host?.split(".")[0] ?? "")?.secrets ?? {};
    const flaw = findSecretProblem(secrets);
    if (flaw !== null) return { status: 503, body: JSON.stringify(problem("coordinator-unavailable", flaw)) };
    if (url === "/healthz") return { status: 200, body: JSON.stringify({ status: "ok", protocol: PROTOCOL_VERSION }) };
    if (headers.authorization === `Bearer ${secrets["ADMIN_TOKEN"]}`)
      return { status: 200, body: '{"dataservices":[]}' };
    return { status: 401, body: JSON.stringify(problem("unauthorized", "no valid token")) };
  }

  async #respond(request: IncomingMessage): Promise<Outcome> {
    const body = new Response(await buffer(request), {
      headers: { "content-type": request.headers["content-type"] ?? "" },
    });
    const path = (request.url ?? "").replace(`/accounts/${ACCOUNT}/workers/`, "").replace(/\?.*/, "");
    const failure = this.fails(`${request.method} ${path}`);
    const outcome = failure === "before" ? null : await this.#handle(request.method ?? "", path, body);
    return outcome && !failure ? outcome : { status: 400, code: 10_013 };
  }

  async #handle(method: string, path: string, body: Response): Promise<Outcome> {
    const [kind, name = "", ...rest] = path.split("/");
    const route = [method, kind, ...rest].join(" ");
    if (route === "GET subdomain") return { result: { subdomain: "example" } };
    if (route === "PUT scripts" || route === "POST scripts versions") return this.#upload(name, body);
    const worker = this.workers.get(name);
    if (!worker) return { status: 404, code: 10_007 };
    switch (route) {
      case "GET services": {
        const script = { tag: name, last_deployed_from: "wrangler", migration_tag: worker.tag };
        return { result: { default_environment: { script } } };
      }
      case "GET scripts secrets":
        return { result: Object.keys(worker.secrets).map((secret) => ({ name: secret, type: "secret_text" })) };
      case "PATCH scripts secrets-bulk": {
        const { secrets } = (await body.json()) as { secrets: Record<string, { text: string }> };
        for (const [secret, { text }] of Object.entries(secrets)) worker.secrets[secret] = text;
        return { result: {} };
      }
      case "GET scripts deployments":
        return { result: { deployments: [] } };
      case "GET scripts settings":
        return { result: { bindings: [] } };
      case "GET workers":
        return { result: { id: name, subdomain: { enabled: true, previews_enabled: true } } };
      case "POST scripts subdomain":
      case "POST scripts deployments":
      case "PATCH scripts script-settings":
        return { result: { enabled: true, previews_enabled: true } };
      default:
        this.unexpected.push(`${method} ${path}`);
        return { status: 404, code: 7_003 };
    }
  }

  /** Like Cloudflare, this drops the secrets unless the upload asks to keep them, and refuses limits on the free plan. */
  async #upload(name: string, body: Response): Promise<Outcome> {
    const upload = JSON.parse((await body.formData()).get("metadata") as string) as Upload;
    if (upload.limits) return { status: 400, code: 100_328 };
    const before = this.workers.get(name);
    const secrets = upload.keep_bindings?.includes("secret_text") ? { ...before?.secrets } : {};
    for (const { type, name: secret, text = "" } of upload.bindings) if (type === "secret_text") secrets[secret] = text;
    this.workers.set(name, {
      secrets,
      uploads: (before?.uploads ?? 0) + 1,
      tag: upload.migrations?.new_tag ?? before?.tag,
    });
    return { result: { id: VERSION, deployment_id: VERSION, resources: { script: {} } } };
  }
}
