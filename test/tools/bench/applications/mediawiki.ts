/**
 * MediaWiki, with its cache, sessions and job queue in the database. It opens its connections anew for each request,
 * and uses a second one for the cache while the first is in a transaction.
 */
import { join } from "node:path";
import { fixedPorts } from "../../../support/harness/ports.ts";
import { type Application, findUnpacked, PASSWORD, REQUEST_TIMEOUT_MS, run, type Site, type User } from "./site.ts";

const EDITORS = 2;
const WORKERS = 6;

interface ApiResponse {
  error?: { code: string; info: string };
  query?: { tokens: { logintoken?: string; csrftoken?: string } };
  login?: { result: string };
  edit?: { result: string };
}

/** Returns a client of the API with its own cookies. */
function openApi(server: string): (parameters: Record<string, string>) => Promise<ApiResponse> {
  const cookies = new Map<string, string>();
  return async (parameters) => {
    const response = await fetch(`${server}/api.php`, {
      method: "POST",
      headers: { cookie: [...cookies.values()].join("; ") },
      body: new URLSearchParams({ format: "json", ...parameters }),
      signal: AbortSignal.timeout(REQUEST_TIMEOUT_MS),
    });
    for (const cookie of response.headers.getSetCookie())
      cookies.set(cookie.replace(/=.*/, ""), cookie.replace(/;.*/, ""));
    const text = await response.text();
    if (!response.ok)
      throw new Error(`HTTP ${response.status}: ${text.replaceAll(/<style[^]*<\/style>|<[^>]*>/g, "")}`);
    const body = JSON.parse(text) as ApiResponse;
    // The message begins with the request's id, which would make equal errors differ.
    if (body.error) throw new Error(`${body.error.code}: ${body.error.info.replace(/^\[\w+\] /, "")}`);
    return body;
  };
}

async function logInEditor(server: string): Promise<User> {
  const api = openApi(server);
  const lgtoken = (await api({ action: "query", meta: "tokens", type: "login" })).query?.tokens.logintoken ?? "";
  const { login } = await api({ action: "login", lgname: "Admin", lgpassword: PASSWORD, lgtoken });
  if (login?.result !== "Success") throw new Error(`the login to MediaWiki failed: ${JSON.stringify(login)}`);
  const token = (await api({ action: "query", meta: "tokens" })).query?.tokens.csrftoken ?? "";
  const request = async (n: number): Promise<void> => {
    // The link and the category give the job queue work.
    const text = `See [[Main Page]]. [[Category:Group ${n % 10}]]`;
    const { edit } = await api({ action: "edit", assert: "user", title: `Write ${n}`, text, token });
    if (edit?.result !== "Success") throw new Error(`the edit was not saved: ${JSON.stringify(edit)}`);
  };
  return { request, isWriter: true, pauseMs: 1_000 };
}

async function start(site: Site): Promise<User[]> {
  const root = join(findUnpacked("mediawiki"), "usr/share/mediawiki");
  const [port] = await fixedPorts(1);
  const server = `http://127.0.0.1:${port}`;
  const options = {
    dbtype: site.backend === "pgsql" ? "postgres" : "mysql",
    dbserver: site.backend === "pgsql" ? "127.0.0.1" : `127.0.0.1:${site.port}`,
    dbport: site.port,
    dbname: site.name,
    dbuser: site.name,
    dbpass: PASSWORD,
    pass: PASSWORD,
    confpath: site.directory,
    server,
    scriptpath: "",
    skins: "Vector",
  };
  const args = Object.entries(options).map(([name, value]) => `--${name}=${value}`);
  await run("php", [join(root, "maintenance/install.php"), ...args, "Wiki", "Admin"], { TMPDIR: site.directory });
  const settings = site.write(
    "settings.php",
    `<?php
    require __DIR__ . '/LocalSettings.php';
    $wgMainCacheType = $wgSessionCacheType = $wgParserCacheType = $wgMessageCacheType = CACHE_DB;
    $wgCacheDirectory = __DIR__ . '/cache';
    $wgUploadDirectory = __DIR__ . '/images';
    $wgPingback = $wgEnableEmail = false;
    $wgShowExceptionDetails = true;
    $wgDBerrorLog = '${site.logFile}';`,
  );
  const api = openApi(server);
  const read = (): Promise<unknown> => api({ action: "parse", page: "Main Page" });
  await site.launch(["php", "-q", "-d", "opcache.enable_cli=1", "-S", `127.0.0.1:${port}`, "-t", root], read, {
    MW_CONFIG_FILE: settings,
    PHP_CLI_SERVER_WORKERS: String(WORKERS),
  });
  const users: User[] = [{ request: read, isWriter: false, pauseMs: 500 }];
  for (let editor = 0; editor < EDITORS; editor += 1) users.push(await logInEditor(server));
  return users;
}

export const MEDIAWIKI: Application = {
  start,
  storedSql: "SELECT substr(page_title, 7) FROM page WHERE page_title LIKE 'Write%'",
  // Each entry of `$wgDBerrorLog` has the date, the host and the wiki's name, between tabs. On PostgreSQL, two
  // requests that fill the same cache entry cause a harmless duplicate key.
  loggedError: /\tmediawiki\S*\t(?!Error 23505 from SqlBagOStuff)/,
};
