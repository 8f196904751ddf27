-- Places an order, and prints it.
\set n :n + 1
INSERT INTO orders (item) VALUES ('pgbench-' || :client_id || chr(58) || :n) RETURNING item \gset
\shell echo :item
\sleep :think_ms ms
