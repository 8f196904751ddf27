/**
 * Parses a libpq connection string, in keyword/value or URI form, into its parameters, and formats parameters as a
 * string.
 */

export type ConninfoParams = Map<string, string>;

export function parseConninfo(conninfo: string): ConninfoParams {
  return /^postgres(?:ql)?:\/\//.test(conninfo) ? paramsOfUri(conninfo) : paramsOfPairs(conninfo);
}

export function renderConninfo(words: ConninfoParams): string {
  return [...words].map(([key, value]) => `${key}=${quoteWord(value)}`).join(" ");
}

function paramsOfPairs(conninfo: string): ConninfoParams {
  const words: ConninfoParams = new Map();
  for (const match of conninfo.matchAll(/(\w+)\s*=\s*(?:'((?:[^'\\]|\\.)*)'|((?:[^\s\\]|\\.)*))/g)) {
    words.set(match[1] ?? "", (match[2] ?? match[3] ?? "").replaceAll(/\\(.)/g, "$1"));
  }
  return words;
}

function paramsOfUri(uri: string): ConninfoParams {
  const match = /^\w+:\/\/(?:([^:@/?]*)(?::([^@/?]*))?@)?([^/?]*)(?:\/([^?]*))?(?:\?(.*))?$/.exec(uri);
  if (!match) return new Map();
  const [, user, password, places = "", database, parameters = ""] = match;
  const hosts = places.split(",").map((place) => /^(\[[^\]]*\]|[^:]*)(?::(\d*))?$/.exec(place) ?? []);
  const given: [string, string | undefined][] = [
    ["user", user],
    ["password", password],
    ["host", hosts.map(([, host = ""]) => host.replaceAll(/[[\]]/g, "")).join(",")],
    ["port", hosts.some(([, , port]) => port) ? hosts.map(([, , port = ""]) => port).join(",") : ""],
    ["dbname", database],
    ...parameters.split("&").map((pair): [string, string] => {
      const [key = "", ...value] = pair.split("=");
      return [decoded(key), value.join("=")];
    }),
  ];
  return new Map(given.flatMap(([key, value]) => (key && value ? [[key, decoded(value)]] : [])));
}

/** Text that is not valid percent-encoding is returned unchanged. */
function decoded(text: string): string {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}

function quoteWord(value: string): string {
  return /^[\w.:/-]+$/.test(value) ? value : `'${value.replaceAll(/(['\\])/g, "\\$1")}'`;
}
