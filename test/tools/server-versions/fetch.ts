/** Fetches the servers that `test/servers/server-versions/` needs beside the installed ones. No test of a suite fetches any. */
import { mysqlOfVersion, withMariadbOfDebian13 } from "../../support/harness/versions.ts";

mysqlOfVersion("8.0");
withMariadbOfDebian13();
