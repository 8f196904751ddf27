import { withProgress } from "../progress.ts";
import { ignoreNotFound } from "../readiness.ts";
import { renderConflicts, renderSettings } from "../render/settings.ts";
import { getClient, requireService, writeJson } from "../session.ts";
import { COMMAND_DEFAULTS, type CommandSpec } from "./command.ts";
import { expectNoOperands } from "./operands.ts";

/** Shows the dataservice's settings. */
export const SETTINGS: CommandSpec = {
  ...COMMAND_DEFAULTS,
  name: "settings",
  summary: "show the dataservice's settings; `set NAME VALUE` changes one",
  details: [
    "Times are shown in milliseconds, and sizes in bytes. `set` also takes units: 5s, 2min, 10MB.",
    "Below them: what the timing tolerates, the members' longest silence in 30 days, and which timing they can afford.",
    "On Cloudflare: what the dataservice uses in a day, and which plan it needs.",
    "Policy and durability are not settings: `ls` shows them, `set policy` and `set durability` change them.",
  ],
  example: "settings",
  run: async (call, session) => {
    expectNoOperands(call, SETTINGS);
    const [client, service] = [getClient(session), requireService(session)];
    const request = Promise.all([client.settings(service), client.tolerance(service).catch(ignoreNotFound)]);
    const [settings, tolerance] = await withProgress(session, "asking the coordinator", request);
    if (session.json) writeJson(session, { ...settings, tolerance });
    else {
      session.screen.write(renderSettings(settings, tolerance, session.screen.width()));
      session.screen.note(renderConflicts(settings));
    }
  },
};
