/** The options of `rex coordinator` and of its setup. */
import { isIP } from "node:net";
import { resolve } from "node:path";
import type { TlsOptions } from "#shared/net/server-tls.ts";
import { failure } from "../failure.ts";
import type { CommandCall, OptionSpec } from "./command.ts";
import { optionText, parseValue } from "./operands.ts";
import { siteOption } from "./site.ts";

export const DEFAULT_LISTEN_ADDRESS = { port: 8787, host: "127.0.0.1" };
const LOG_FORMATS = ["text", "json", "off"] as const;

export const COORDINATOR_OPTIONS: OptionSpec[] = [
  { flags: "--data <dir>", summary: "where it keeps its state" },
  { flags: "--port <port>", summary: `where it listens (default ${DEFAULT_LISTEN_ADDRESS.port}; 0: any free one)` },
  {
    flags: "--host <address>",
    summary: "on which address (default 127.0.0.1; for `setup --tls` the host's only external one)",
  },
  { flags: "--tls", summary: "serve https, with a CA of its own. The next four options imply it" },
  { flags: "--tls-name <names>", summary: "more names for its certificate, comma-separated; join lines get the first" },
  { flags: "--tls-cert <file>", summary: "your own certificate and its chain, as PEM; `none` returns to its own CA" },
  { flags: "--tls-key <file>", summary: "the key of that certificate" },
  {
    flags: "--http <switch>",
    summary: "on or off: whether the port also serves plain http, while hosts move to https",
  },
  { flags: "--plain-http", summary: "serve only plain http to other hosts, as behind a proxy that ends TLS" },
  { flags: "--log-format <format>", summary: "events on standard error: text (default), json or off" },
  { flags: "--site <name>", summary: "the site that it runs in, for `validate`" },
  { flags: "--from <file>", summary: "take the secrets and the CA of this backup, before a restore" },
  { flags: "--standby <file>", summary: "be the standby of the coordinator on which this backup was taken" },
  { flags: "--move", summary: "restore: take the agents over from the coordinator that still runs" },
  { flags: "--force", summary: "setup, remove: although agents may be cut off. restore: replace what is there" },
  { flags: "--apply", summary: "setup, remove: do what was shown" },
];

/** Holds only the options that were given, without defaults. */
export interface CoordinatorFlags {
  port?: number;
  host?: string;
  site?: string;
  tls?: Partial<TlsOptions>;
  isPlain?: true;
  logFormat?: (typeof LOG_FORMATS)[number];
}

export function parseCoordinator(call: CommandCall): CoordinatorFlags {
  const [port, host, format] = ["port", "host", "logFormat"].map((option) => optionText(call, option));
  const number = port === undefined ? undefined : parseValue("count", port, "--port");
  if (number !== undefined && number > 65_535) throw failure("usage", `--port is '${number}'`, "give 0 to 65535");
  const logFormat = LOG_FORMATS.find((each) => each === format?.toLowerCase());
  if (format !== undefined && !logFormat) {
    throw failure("usage", `--log-format is '${format}'`, `give one of ${LOG_FORMATS.join(", ")}`);
  }
  const tls = parseTls(call);
  const hasTls = call.options["tls"] === true || Object.keys(tls).length > 0;
  if (hasTls && call.options["plainHttp"] === true)
    throw failure("usage", "--plain-http excludes the options of TLS", "to serve both, give --tls --http on");
  return {
    ...(call.options["plainHttp"] === true && { isPlain: true }),
    ...(number !== undefined && { port: number }),
    ...(host !== undefined && { host }),
    ...(hasTls && { tls }),
    ...(logFormat && { logFormat }),
    ...siteOption(call),
  };
}

function parseTls(call: CommandCall): Partial<TlsOptions> {
  const [names, cert, key, http] = ["tlsName", "tlsCert", "tlsKey", "http"].map((option) => optionText(call, option));
  if ((cert === undefined || cert === "none") !== (key === undefined)) {
    throw failure(
      "usage",
      `${key === undefined ? "--tls-key" : "--tls-cert"} is missing`,
      "give both files, or neither",
    );
  }
  return {
    ...(names !== undefined && {
      names: names
        .split(/[\s,]+/)
        .filter(Boolean)
        .map(parseServerName),
    }),
    ...(cert !== undefined && { files: key === undefined ? null : { cert: resolve(cert), key: resolve(key) } }),
    ...(http !== undefined && { servesHttp: parseValue("boolean", http, "--http") }),
  };
}

function parseServerName(text: string): string {
  if (isIP(text) > 0 || /^(?=.{1,253}$)[\w-]+(\.[\w-]+)*$/.test(text)) return text.toLowerCase();
  throw failure(
    "usage",
    `a name in --tls-name is '${text}'`,
    "give host names or addresses, without https:// or a port",
  );
}
