/** A process of a campaign. It runs the seeds of an order; its answer asks for the next order. */
import { campaign, type Order } from "./campaign.ts";

process.on("message", (order: Order) => process.send?.(campaign(order)));
