import { testExistingDatabase } from "./pair-existing.ts";

testExistingDatabase("mysql");
