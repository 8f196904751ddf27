/** What is wrong, the most urgent first, with the command that ends it. */
import type { Status } from "#shared/protocol/api.ts";
import { orderOf, type Order } from "../orders.ts";

interface ProblemsProps {
  status: Status;
  /** Null for a visitor who may only look. */
  ask: ((order: Order) => void) | null;
}

export function Problems({ status, ask }: ProblemsProps) {
  const { problems = [] } = status;
  if (problems.length === 0) return null;
  return (
    <section aria-labelledby="problems">
      <h2 id="problems">What is wrong</h2>
      <ol class="card problems">
        {problems.map(({ code, member, severity, detail, remedy, commands = [] }) => {
          const orders = commands.flatMap((command) => orderOf(command, status) ?? []);
          return (
            <li key={`${code} ${member}`}>
              <div>
                <p>
                  {severity ? <span class={`severity ${severity}`}>{severity}</span> : null}
                  {detail}
                </p>
                <Remedy text={remedy} />
              </div>
              {ask && orders.length > 0 ? (
                <div class="buttons">
                  {orders.map((order) => (
                    <button key={order.words} type="button" class="main" onClick={() => ask(order)}>
                      {order.label}
                    </button>
                  ))}
                </div>
              ) : null}
            </li>
          );
        })}
      </ol>
    </section>
  );
}

export function Remedy({ text }: { text: string }) {
  if (text === "") return null;
  return (
    <p class="soft">
      <Sentence text={text} />
    </p>
  );
}

/** What stands in backticks is to be typed. */
export function Sentence({ text }: { text: string }) {
  return <>{text.split("`").map((part, index) => (index % 2 === 1 ? <code>{part}</code> : part))}</>;
}
