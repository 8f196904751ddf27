import { testWire } from "./wire.ts";

testWire("mysql");
