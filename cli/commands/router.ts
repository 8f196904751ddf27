import type { ConnectorOrder } from "#shared/domain/messages.ts";
import type { Status } from "#shared/protocol/api.ts";
import { usageFailure } from "../failure.ts";
import { fetchStatus, waitForStatus } from "../status.ts";
import { EXPIRES, JOIN, prepareJoinLines, showAgentToken } from "../join.ts";
import { withProgress } from "../progress.ts";
import { renderHostAdded } from "../render/lists.ts";
import { getClient, requireService, writeJson, type Session } from "../session.ts";
import { COMMAND_DEFAULTS, formatUsage, type CommandCall, type CommandSpec } from "./command.ts";
import { parseStrict, STRICT, warnOfSessions } from "./drain.ts";
import { parseName } from "./operands.ts";
import { SITE_OPTION, siteOption } from "./site.ts";

const ORDERS = ["online", "offline", "drain"] as const;
/**
 * How long to wait for a connector to go online or offline. It receives the request within a second or two, unless its
 * agent is cut off.
 */
const ORDER_TIMEOUT_MS = 10_000;

/** Manages connectors, and the hosts that run only a connector. */
export const ROUTER: CommandSpec = {
  ...COMMAND_DEFAULTS,
  name: "router",
  operands: `{ls | ca | add NAME | remove NAME | HOST {${ORDERS.join("|")}}}`,
  summary: "take connectors offline and online; add and remove hosts that carry only one",
  details: [
    "offline  the host's connector refuses clients, and ends open sessions",
    "drain    it refuses new clients; the command waits until the last session has ended",
    "         If --wait ends first, it warns, and `isDrained` of --json is false. The exit status is 0, or 1 with --strict.",
    "online   it lets clients in again",
    "HOST is a name, connector@NAME as `ls` shows it, or * for all.",
    "`add` writes the token of the new host's agent to standard output, only once.",
    "`ca` writes the certificate of the dataservice's CA there. Clients verify a connector that ends TLS with it:",
    "         rex router ca > ca.pem, then sslmode=verify-full sslrootcert=ca.pem, or --ssl-ca=ca.pem",
    "         It is no secret, and is not the CA of the coordinator's https.",
  ],
  example: "router app1 drain",
  options: [SITE_OPTION, { ...JOIN, summary: `with \`add\`: ${JOIN.summary}` }, EXPIRES, STRICT],
  complete: (before) => (before.length === 0 ? ["ls", "ca", "add", "remove"] : before.length === 1 ? ORDERS : []),
  run: (call, session) => {
    const [action, name, ...more] = call.operands;
    const isStrict = parseStrict(call);
    for (const flag of ["join", "expires"])
      if (action !== "add" && call.options[flag])
        throw usageFailure(`--${flag} belongs to \`router add\``, formatUsage(ROUTER));
    if (action !== "add" && call.options["site"])
      throw usageFailure("--site belongs to `router add`", formatUsage(ROUTER));
    if (action === "ls" && name === undefined) return list(session);
    if (action === "ca" && name === undefined) return showAuthority(session);
    if (action === "add" && name !== undefined && more.length === 0)
      return add(session, call, parseName(name, "the host"));
    if (action === "remove" && name !== undefined && more.length === 0)
      return remove(session, parseName(name, "the host"));
    const order = ORDERS.find((each) => each === name);
    if (action !== undefined && order !== undefined && more.length === 0)
      return orderConnectors(session, action, order).then((isDrained) => (isStrict && !isDrained ? 1 : 0));
    throw usageFailure(`'${["router", ...call.operands].join(" ")}' is not understood`, formatUsage(ROUTER));
  },
};

async function list(session: Session): Promise<void> {
  const { routers } = await withProgress(
    session,
    "asking the coordinator",
    getClient(session).hosts(requireService(session)),
  );
  if (session.json) return writeJson(session, { routers });
  session.screen.write(routers.map((name) => `${name}\n`).join(""));
}

async function showAuthority(session: Session): Promise<void> {
  const request = getClient(session).authority(requireService(session));
  const authority = await withProgress(session, "asking the coordinator", request);
  if (session.json) return writeJson(session, authority);
  session.screen.write(authority.certificate);
}

async function add(session: Session, call: CommandCall, name: string): Promise<void> {
  const dataservice = requireService(session);
  const joiner = await prepareJoinLines(call, session);
  const added = await withProgress(
    session,
    `adding ${name}`,
    getClient(session).addRouter(dataservice, name, siteOption(call).site),
  );
  const join = await joiner?.({ dataservice, host: name, token: added.token });
  showAgentToken(session, added, { join, remark: renderHostAdded(name) });
}

async function remove(session: Session, name: string): Promise<void> {
  await withProgress(session, `removing ${name}`, getClient(session).removeRouter(requireService(session), name));
  if (session.json) return writeJson(session, { removed: name });
  session.screen.write(`Router host ${name} removed\n`);
}

/**
 * Tells the connectors to go online, go offline or drain, and waits until they have done so. Returns false if a host
 * has not confirmed the request, or if a drain has not finished. `--json` prints this as `isDrained`.
 */
async function orderConnectors(session: Session, typed: string, order: ConnectorOrder): Promise<boolean> {
  const hosts =
    typed === "*" ? (await fetchStatus(session)).routers.map(({ host }) => host) : [parseConnectorHost(typed)];
  const [client, service] = [getClient(session), requireService(session)];
  const ordered = Promise.all(hosts.map((host) => client.orderConnector(service, host, order)));
  await withProgress(session, "waiting for the connector", ordered);
  // The status shows a connector that does not report as offline, whatever its real state. So the status is trusted
  // only for hosts that have confirmed the request.
  const confirmed = hosts.filter((host) => !session.state.unconfirmed.includes(host));
  let connectors: Status["routers"] = [];
  const isDone = (host: string): boolean =>
    confirmed.includes(host) && connectors.some((router) => router.host === host && matchesOrder(router, order));
  const status = await waitForStatus(session, {
    what: order === "drain" ? "the last sessions" : "the connector",
    isDone: ({ routers }) => {
      connectors = routers;
      return confirmed.every(isDone);
    },
    ...(order !== "drain" && { withinMs: ORDER_TIMEOUT_MS }),
  });
  const isDrained = confirmed.length === hosts.length && (order !== "drain" || status !== null);
  const state = order === "online" ? "ONLINE" : "OFFLINE";
  const outcome = (host: string): string => {
    if (isDone(host)) return state;
    if (confirmed.includes(host) && order === "drain") return "OFFLINE, and its last sessions continue";
    return `to be ${state}, and has not reported that yet`;
  };
  if (session.json) writeJson(session, { hosts, order, isDrained });
  else session.screen.write(hosts.map((host) => `Router 'connector@${host}' is now ${outcome(host)}\n`).join(""));
  for (const { host, active } of order === "drain" ? connectors : [])
    if (confirmed.includes(host)) warnOfSessions(session, `connector@${host}`, active);
  return isDrained;
}

function matchesOrder({ state, active }: Status["routers"][number], order: ConnectorOrder): boolean {
  if (order === "online") return state !== "offline";
  return state === "offline" && (order === "offline" || active === 0);
}

/** Parses a host that is given as `app1`, `connector@app1` or `connector@app1[7435]`. */
function parseConnectorHost(typed: string): string {
  return parseName(typed.replace(/^connector@/, "").replace(/\[\d+\]$/, ""), "the host");
}
