import { testExistingDatabase } from "./pair-existing.ts";

testExistingDatabase("mariadb");
