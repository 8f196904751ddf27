/** Shows and assigns the sites of hosts. */
import { usageFailure } from "../failure.ts";
import { withProgress } from "../progress.ts";
import { siteRows } from "../render/ls.ts";
import { getClient, requireService, type Session, writeJson } from "../session.ts";
import { fetchStatus } from "../status.ts";
import { type CommandCall, type CommandSpec, type OptionSpec, COMMAND_DEFAULTS, formatUsage } from "./command.ts";
import { optionText, parseName } from "./operands.ts";

export const SITE: CommandSpec = {
  ...COMMAND_DEFAULTS,
  name: "site",
  aliases: ["sites"],
  operands: "[ls | set SITE HOSTS | unset HOSTS]",
  summary: "say in which site members and routers are",
  details: [
    "The primary's site is the active one. Automatic failovers stay in it, unless site_failover is automatic.",
    "`switch to site SITE` and `failover to site SITE` leave it. sync_site says where commits are acknowledged.",
  ],
  example: "site set east db1,db2,app1",
  complete: (before, members) =>
    before.length === 0 ? ["ls", "set", "unset"] : before.length > 1 || before[0] === "unset" ? members : [],
  run: async ({ operands }, session) => {
    const [action = "ls", first, ...rest] = operands.flatMap((word) => word.split(",")).filter(Boolean);
    if (action === "set" && first !== undefined && rest.length > 0) return setSite(session, first, rest);
    if (action === "unset" && first !== undefined) return setSite(session, null, [first, ...rest]);
    if ((action === "ls" || action === "list") && first === undefined) return list(session);
    throw usageFailure(`'${["site", ...operands].join(" ")}' is not understood`, formatUsage(SITE));
  },
};

export const SITE_OPTION: OptionSpec = { flags: "--site <name>", summary: "with `add`: its site" };

export function siteOption(call: CommandCall): { site?: string } {
  const site = optionText(call, "site");
  return site === undefined ? {} : { site: parseName(site, "--site") };
}

export async function setSite(session: Session, typed: string | null, hosts: string[]): Promise<void> {
  const site = typed === null ? null : parseName(typed, "the site");
  const change = { site, hosts: hosts.map((host) => parseName(host, "the host")) };
  await withProgress(session, "setting the site", getClient(session).changeSite(requireService(session), change));
  await list(session);
}

async function list(session: Session): Promise<void> {
  const status = await withProgress(session, "asking the coordinator", fetchStatus(session));
  const { sites = [] } = status;
  if (session.json) return writeJson(session, { sites });
  if (sites.length === 0) session.screen.note("No host has a site: `site set SITE HOSTS` gives them one.\n");
  session.screen.write(
    siteRows(status)
      .map((row) => `${row}\n`)
      .join(""),
  );
}
