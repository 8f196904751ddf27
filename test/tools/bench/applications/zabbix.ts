/**
 * Zabbix's server, whose processes keep about 20 sessions open. It acknowledges a value before it writes it, so its
 * senders notice the database only if values are lost.
 */
import { readFileSync } from "node:fs";
import { connect } from "node:net";
import { join } from "node:path";
import { buffer } from "node:stream/consumers";
import { gunzipSync } from "node:zlib";
import { fixedPorts } from "../../../support/harness/ports.ts";
import { type Application, findUnpacked, PASSWORD, REQUEST_TIMEOUT_MS, type Site, type User } from "./site.ts";

/** The server needs only these rows. The others are 30 MB of templates, and a host that the server would poll. */
const NEEDED_ROWS = /^INSERT INTO `?(?:role|users|hstgrp|usrgrp|config|config_autoreg_tls)`? .*$/gm;
const TRAPPER_ITEM = `
  INSERT INTO hosts (hostid, host, name, description) VALUES (1, 'shop', 'shop', '');
  INSERT INTO items (itemid, hostid, type, value_type, name, key_, params, description, posts, headers)
    VALUES (1, 1, 2, 3, 'orders', 'orders', '', '', '', '');
  INSERT INTO item_rtdata (itemid) VALUES (1);`;
const HEADER_BYTES = 13;

/** Sends one value, as `zabbix_sender` does. */
async function send(port: number, n: number): Promise<void> {
  const body = JSON.stringify({ request: "sender data", data: [{ host: "shop", key: "orders", value: String(n) }] });
  const header = Buffer.alloc(HEADER_BYTES);
  header.write("ZBXD\u0001");
  header.writeUInt32LE(body.length, 5);
  const socket = connect({ host: "127.0.0.1", port, signal: AbortSignal.timeout(REQUEST_TIMEOUT_MS) });
  socket.write(Buffer.concat([header, Buffer.from(body)]));
  const response = (await buffer(socket)).toString("utf8", HEADER_BYTES);
  if (!response.includes("processed: 1;")) throw new Error(`the value was not accepted: ${response}`);
}

async function start(site: Site): Promise<User[]> {
  const root = findUnpacked(`zabbix-${site.backend}`);
  const read = (name: string): string =>
    gunzipSync(readFileSync(join(root, `usr/share/zabbix-server-${site.backend}/${name}.sql.gz`))).toString();
  await site.sql([read("schema"), ...(read("data").match(NEEDED_ROWS) ?? []), TRAPPER_ITEM].join("\n"));
  const [port = 0] = await fixedPorts(1);
  const settings = {
    ListenIP: "127.0.0.1",
    ListenPort: port,
    DBHost: "127.0.0.1",
    DBPort: site.port,
    DBName: site.name,
    DBUser: site.name,
    DBPassword: PASSWORD,
    LogType: "console",
    PidFile: join(site.directory, "zabbix.pid"),
    SocketDir: site.directory,
    TmpDir: site.directory,
    AllowRoot: 1,
    // Debian's MariaDB is newer than any that Debian's Zabbix knows.
    AllowUnsupportedDBVersions: 1,
    StartPingers: 0,
    StartDiscoverers: 0,
  };
  const lines = Object.entries(settings).map(([name, value]) => `${name}=${value}\n`);
  const file = site.write("zabbix.conf", lines.join(""));
  await site.launch([join(root, "usr/sbin/zabbix_server"), "--foreground", "--config", file], () => send(port, 0));
  return [{ request: (n) => send(port, n), isWriter: true, pauseMs: 100 }];
}

export const ZABBIX: Application = { start, storedSql: "SELECT value FROM history_uint", loggedError: /\[Z300\d\]/ };
