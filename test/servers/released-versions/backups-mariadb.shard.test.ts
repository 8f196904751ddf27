import { testBackupsOf } from "./backups.ts";

testBackupsOf("mariadb-backup");
