/** `rex config` on PostgreSQL. */
import { POSTGRES } from "../../harness/database.ts";
import { changeConfiguration } from "./story.ts";

changeConfiguration(POSTGRES);
