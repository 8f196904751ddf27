/** The buttons for commands on the whole dataservice. Commands for one member are on that member's card. */
import type { Status } from "#shared/protocol/api.ts";
import { orderOf, POLICIES, serviceOrders, type Order } from "../orders.ts";

export function Commands({ status, ask }: { status: Status; ask: (order: Order) => void }) {
  const orders = serviceOrders(status);
  return (
    <section aria-labelledby="commands">
      <h2 id="commands">Commands</h2>
      <div class="card commands">
        <OrderButtons orders={orders} ask={ask} />
        <div class="choice" role="group" aria-label="Policy">
          <span class="soft">Policy</span>
          {POLICIES.map((policy) => {
            const order = orderOf(`set policy ${policy}`, status);
            const isSet = policy === status.policy;
            return (
              <button
                key={policy}
                type="button"
                aria-pressed={String(isSet)}
                disabled={isSet || order === null}
                onClick={() => order && ask(order)}
              >
                {policy}
              </button>
            );
          })}
        </div>
      </div>
    </section>
  );
}

interface OrderButtonsProps {
  orders: readonly Order[];
  ask: (order: Order) => void;
  class?: string;
}

export function OrderButtons({ orders, ask, class: buttonClass }: OrderButtonsProps) {
  if (orders.length === 0) return null;
  return (
    <div class="buttons">
      {orders.map((order) => (
        <button key={order.words} type="button" class={buttonClass} onClick={() => ask(order)}>
          {order.label}
        </button>
      ))}
    </div>
  );
}
