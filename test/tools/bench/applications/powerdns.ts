/**
 * PowerDNS without its caches. It answers queries over a few lasting sessions with prepared statements, and opens a new
 * one for each request to its API.
 */
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { join } from "node:path";
import { fixedPorts } from "../../../support/harness/ports.ts";
import { type Application, findUnpacked, PASSWORD, REQUEST_TIMEOUT_MS, type Site, type User } from "./site.ts";

const ZONE = `
  INSERT INTO domains (id, name, type) VALUES (1, 'shop.test', 'NATIVE');
  INSERT INTO records (domain_id, name, type, content, ttl) VALUES
    (1, 'shop.test', 'SOA', 'ns.shop.test admin.shop.test 1 3600 600 86400 60', 60),
    (1, 'www.shop.test', 'A', '127.0.0.1', 60);`;
/** A header with one question, and the question for the address of www.shop.test. */
const QUERY = Buffer.from("\0\x01\0\0\0\x01\0\0\0\0\0\0\x03www\x04shop\x04test\0\0\x01\0\x01", "latin1");
const QUERY_TIMEOUT_MS = 15_000;
const CACHES = ["cache", "query-cache", "negquery-cache", "zone-metadata-cache", "dnssec-key-cache"];

/** Sends one query. A resolver would repeat it, and so hide an error. */
async function resolve(port: number): Promise<void> {
  const socket = createSocket("udp4");
  try {
    socket.connect(port, "127.0.0.1", () => socket.send(QUERY));
    const [response] = (await once(socket, "message", { signal: AbortSignal.timeout(QUERY_TIMEOUT_MS) })) as [Buffer];
    const [code, answers] = [response.readUInt8(3) % 16, response.readUInt16BE(6)];
    if (code !== 0 || answers !== 1) throw new Error(`DNS response code ${code}, with ${answers} answers`);
  } finally {
    socket.close();
  }
}

async function addRecord(port: number, n: number): Promise<void> {
  const records = [{ content: `"${n}"`, disabled: false }];
  const response = await fetch(`http://127.0.0.1:${port}/api/v1/servers/localhost/zones/shop.test.`, {
    method: "PATCH",
    headers: { "x-api-key": PASSWORD },
    body: JSON.stringify({
      rrsets: [{ name: `w${n}.shop.test.`, type: "TXT", ttl: 60, changetype: "REPLACE", records }],
    }),
    signal: AbortSignal.timeout(REQUEST_TIMEOUT_MS),
  });
  const text = await response.text();
  if (!response.ok) throw new Error(`HTTP ${response.status}: ${text}`);
}

async function start(site: Site): Promise<User[]> {
  const { backend, name } = site;
  const root = findUnpacked("powerdns");
  const schema = readFileSync(join(root, `usr/share/pdns-backend-${backend}/schema/schema.${backend}.sql`), "utf8");
  await site.sql(schema + ZONE);
  const [dnsPort = 0, apiPort = 0] = await fixedPorts(2);
  const login = { host: "127.0.0.1", port: site.port, dbname: name, user: name, password: PASSWORD };
  const lines = [
    `module-dir=${root}/usr/lib/${process.arch === "arm64" ? "aarch64" : "x86_64"}-linux-gnu/pdns`,
    `launch=g${backend}`,
    ...Object.entries(login).map(([key, value]) => `g${backend}-${key}=${value}`),
    ...CACHES.map((cache) => `${cache}-ttl=0`),
    "zone-cache-refresh-interval=0",
    `local-address=127.0.0.1:${dnsPort}`,
    "webserver-address=127.0.0.1",
    `webserver-port=${apiPort}`,
    "api=yes",
    `api-key=${PASSWORD}`,
    `socket-dir=${site.directory}`,
    "disable-syslog=yes",
    // Otherwise the server asks its makers on the Internet whether its version is secure.
    "security-poll-suffix=",
  ];
  site.write("pdns.conf", `${lines.join("\n")}\n`);
  const probe = (): Promise<void> => addRecord(apiPort, 0).then(() => resolve(dnsPort));
  await site.launch([join(root, "usr/sbin/pdns_server"), `--config-dir=${site.directory}`], probe);
  return [
    { request: () => resolve(dnsPort), isWriter: false, pauseMs: 100 },
    { request: (n) => addRecord(apiPort, n), isWriter: true, pauseMs: 500 },
  ];
}

export const POWERDNS: Application = {
  start,
  storedSql: `SELECT replace(content, '"', '') FROM records WHERE type = 'TXT'`,
  loggedError: /error|exception/i,
};
