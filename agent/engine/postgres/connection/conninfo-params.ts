/**
 * Parses a libpq connection string, in keyword/value or URI form, into its parameters, and formats parameters as a
 * string.
 */

export type ConninfoParams = Map<string, string>;

export function parseConninfo(conninfo: string): ConninfoParams {
  return /^postgres(?:ql)?:\/\//.test(conninfo) ? parseUri(conninfo) : parseKeywordValuePairs(conninfo);
}

export function renderConninfo(params: ConninfoParams): string {
  return [...params].map(([key, value]) => `${key}=${quoteValue(value)}`).join(" ");
}

function parseKeywordValuePairs(conninfo: string): ConninfoParams {
  const params: ConninfoParams = new Map();
  for (const match of conninfo.matchAll(/(\w+)\s*=\s*(?:'((?:[^'\\]|\\.)*)'|((?:[^\s\\]|\\.)*))/g)) {
    params.set(match[1] ?? "", (match[2] ?? match[3] ?? "").replaceAll(/\\(.)/g, "$1"));
  }
  return params;
}

function parseUri(uri: string): ConninfoParams {
  const match = /^\w+:\/\/(?:([^:@/?]*)(?::([^@/?]*))?@)?([^/?]*)(?:\/([^?]*))?(?:\?(.*))?$/.exec(uri);
  if (!match) return new Map();
  const [, user, password, hostList = "", database, parameters = ""] = match;
  const hosts = hostList.split(",").map((hostAndPort) => /^(\[[^\]]*\]|[^:]*)(?::(\d*))?$/.exec(hostAndPort) ?? []);
  const given: [string, string | undefined][] = [
    ["user", user],
    ["password", password],
    ["host", hosts.map(([, host = ""]) => host.replaceAll(/[[\]]/g, "")).join(",")],
    ["port", hosts.some(([, , port]) => port) ? hosts.map(([, , port = ""]) => port).join(",") : ""],
    ["dbname", database],
    ...parameters.split("&").map((pair): [string, string] => {
      const [key = "", ...value] = pair.split("=");
      return [percentDecode(key), value.join("=")];
    }),
  ];
  return new Map(given.flatMap(([key, value]) => (key && value ? [[key, percentDecode(value)]] : [])));
}

/** Text that is not valid percent-encoding is returned unchanged. */
function percentDecode(text: string): string {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

function quoteValue(value: string): string {
  return /^[\w.:/-]+$/.test(value) ? value : `'${value.replaceAll(/(['\\])/g, "\\$1")}'`;
}
