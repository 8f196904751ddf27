import { testBackupsOf } from "./backups.ts";

testBackupsOf("pgbackrest");
