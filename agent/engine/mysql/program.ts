import { argumentsOf, type Program } from "../mariadb/server/start.ts";
import { correctPersisted } from "./persisted.ts";
import { START_SETTINGS } from "./start-settings.ts";

export const MYSQLD: Program = { name: "mysqld", args: argumentsOf(START_SETTINGS), beforeStart: correctPersisted };
