/** Fetches the servers that `test/live/versions/` needs beside the installed ones. No test of a suite fetches any. */
import { mysqlOfVersion, withMariadbOfDebian13 } from "../harness/versions.ts";

mysqlOfVersion("8.0");
withMariadbOfDebian13();
