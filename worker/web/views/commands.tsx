/** The buttons for commands on the whole dataservice. Commands for one member are on that member's card. */
import type { Status } from "#shared/protocol/api.ts";
import { findAction, POLICIES, listServiceActions, type PageAction } from "../actions.ts";

export function Commands({ status, onAction }: { status: Status; onAction: (action: PageAction) => void }) {
  const actions = listServiceActions(status);
  return (
    <section aria-labelledby="commands">
      <h2 id="commands">Commands</h2>
      <div class="card commands">
        <OrderButtons orders={actions} onAction={onAction} />
        <div class="choice" role="group" aria-label="Policy">
          <span class="soft">Policy</span>
          {POLICIES.map((policy) => {
            const action = findAction(`set policy ${policy}`, status);
            const isSet = policy === status.policy;
            return (
              <button
                key={policy}
                type="button"
                aria-pressed={String(isSet)}
                disabled={isSet || action === null}
                onClick={() => action && onAction(action)}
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
  orders: readonly PageAction[];
  onAction: (action: PageAction) => void;
  class?: string;
}

export function OrderButtons({ orders, onAction, class: buttonClass }: OrderButtonsProps) {
  if (orders.length === 0) return null;
  return (
    <div class="buttons">
      {orders.map((action) => (
        <button key={action.commandLine} type="button" class={buttonClass} onClick={() => onAction(action)}>
          {action.label}
        </button>
      ))}
    </div>
  );
}
