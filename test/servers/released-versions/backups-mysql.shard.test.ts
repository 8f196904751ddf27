import { testBackupsOf } from "./backups.ts";

testBackupsOf("clone");
