import { withProgress } from "../progress.ts";
import { renderConflicts, renderSettings } from "../render/settings.ts";
import { clientOf, serviceOf, writeJson } from "../session.ts";
import { ORDINARY, type CommandSpec } from "./command.ts";
import { expectNoOperands } from "./operands.ts";

/** Shows the dataservice's settings. */
export const SETTINGS: CommandSpec = {
  ...ORDINARY,
  name: "settings",
  summary: "show the dataservice's settings; `set NAME VALUE` changes one",
  details: [
    "Times are shown in milliseconds, and sizes in bytes. `set` also takes units: 5s, 2min, 10MB.",
    "Policy and durability are not settings: `ls` shows them, `set policy` and `set durability` change them.",
  ],
  example: "settings",
  run: async (call, session) => {
    expectNoOperands(call, SETTINGS);
    const asked = clientOf(session).settings(serviceOf(session));
    const settings = await withProgress(session, "asking the coordinator", asked);
    if (session.json) writeJson(session, settings);
    else {
      session.screen.write(renderSettings(settings));
      session.screen.note(renderConflicts(settings));
    }
  },
};
