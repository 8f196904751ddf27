import { testWire } from "./wire.ts";

testWire("mariadb");
