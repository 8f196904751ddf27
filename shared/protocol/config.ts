/** The schemas of the servers' configuration in the HTTP API, and the transcript of a configuration change. */
import * as z from "zod";
import type { ConfigEnd, ConfigEvent } from "../domain/config-change.ts";
import { zSettingName, zSettingValue, zConfigContent } from "../domain/wire/configuration.ts";

/** The fields of the commands `config` and `config-undo`. */
export const CONFIG_FIELDS = {
  settings: z
    .record(zSettingName, zSettingValue.nullable())
    .optional()
    .describe("the values as text; null removes a setting, and what is left out stays"),
  hba: zConfigContent.shape.hba.optional().describe("replaces all lines that are kept for pg_hba.conf"),
  restart: z.boolean().default(false).describe("servers may be restarted, the primary's by a switch"),
};

/** `GET /v1/dataservices/{s}/config`. Values that can hold a secret are `***`. */
export const zConfig = z.strictObject({
  number: z.int().describe("the version in force; 0 before the first change"),
  wallMs: z.number().nullable(),
  settings: z.record(z.string(), z.string()),
  hba: z.array(z.string()),
  previous: z
    .strictObject({ number: z.int(), settings: z.record(z.string(), z.string()), hba: z.array(z.string()) })
    .nullable()
    .describe("what `config-undo` brings back"),
  change: z.strictObject({ op: z.int(), number: z.int(), waitsFor: z.string() }).nullable(),
  members: z.array(
    z.strictObject({
      name: z.string(),
      number: z.int().nullable(),
      state: z.enum(["current", "changing", "behind", "failed", "unknown"]),
      detail: z.string(),
    }),
  ),
});

export type Config = z.infer<typeof zConfig>;

const END_LINES: Record<ConfigEnd, (number: number) => string> = {
  completed: (number) => `CHANGE TO VERSION ${number} WAS SUCCESSFUL`,
  unchanged: () => "NOTHING WAS CHANGED",
  undone: (number) => `THE CHANGE IS UNDONE: VERSION ${number} IS IN FORCE`,
  kept: (number) => `VERSION ${number} STAYS IN FORCE`,
};

type Renderers = {
  [K in ConfigEvent["kind"]]: (event: Extract<ConfigEvent, { kind: K }>, context: { dataservice: string }) => string[];
};

export const CONFIG_LINES: Renderers = {
  "config-started": ({ number, names, hasRules }) => [
    [`TRYING VERSION ${number} OF THE CONFIGURATION`, [...names, ...(hasRules ? ["pg_hba.conf"] : [])].join(", ")]
      .filter((part) => part !== "")
      .join(": "),
  ],
  "config-tried": ({ members }) => [`THE TRIAL HAS PASSED ON ${members.join(", ")}`],
  "config-restarting": ({ member, target, byOp }, { dataservice: s }) => [
    `RESTARTING THE DATA SERVER OF '${member}@${s}'${target === null ? "" : ` BY A SWITCH TO '${target}@${s}'`} (OPERATION ${byOp})`,
  ],
  "config-applied": ({ member, number }, { dataservice: s }) => [`'${member}@${s}' HAS VERSION ${number}`],
  "config-failed": ({ member, number, detail }, { dataservice: s }) => [
    `VERSION ${number} FAILED${member === null ? "" : ` ON '${member}@${s}'`}: ${detail}`,
  ],
  "config-ended": ({ number, outcome, unconfirmed }) => [
    ...(unconfirmed.length === 0
      ? []
      : [
          `WARNING: NOT CONFIRMED BY ${unconfirmed.join(", ")}. THE AGENT APPLIES VERSION ${number} WHEN IT CAN, WITHOUT A RESTART: config SHOWS THAT`,
        ]),
    END_LINES[outcome](number),
  ],
  "config-adopted": () => [],
};
