/** `rex config` on MySQL. */
import { MYSQL } from "../../harness/mysql.ts";
import { changeConfiguration } from "./story.ts";

changeConfiguration(MYSQL);
