/** A titled section of a view that loads its own resource, and a table to put in it. */
import type { Child } from "hono/jsx";
import { type ResourceSource, useResource } from "../resource.ts";

interface PanelProps<T> {
  title: string;
  source: ResourceSource;
  path: string;
  show: (value: T) => Child;
}

export function Panel<T>({ title, source, path, show }: PanelProps<T>) {
  const { value, errorText } = useResource<T>(source, path);
  return (
    <section aria-label={title}>
      <h2>{title}</h2>
      <div class="card panel">
        <p class="trouble">{errorText}</p>
        {value === undefined ? <p class="soft">{errorText ? "" : "Asking the coordinator…"}</p> : show(value)}
      </div>
    </section>
  );
}

export interface PanelRow {
  key: string | number;
  cells: Child[];
}

/** On a narrow screen each row becomes a block, in which each cell shows its column heading. */
export function Table({ heads, rows }: { heads: string[]; rows: PanelRow[] }) {
  if (rows.length === 0) return null;
  return (
    <table>
      <thead>
        <tr>
          {heads.map((head) => (
            <th key={head} scope="col">
              {head}
            </th>
          ))}
        </tr>
      </thead>
      <tbody>
        {rows.map(({ key, cells }) => (
          <tr key={key}>
            {cells.map((cell, index) => (
              <td key={index} data-head={heads[index]}>
                {cell}
              </td>
            ))}
          </tr>
        ))}
      </tbody>
    </table>
  );
}
