-- Each row sets stock aside for an order.
CREATE TABLE holds (
    id       integer GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    key      text    NOT NULL, -- of the step, so that its lookup finds the row
    order_id text    NOT NULL,
    item     text    NOT NULL
);

-- Each row is an order that is paid.
CREATE TABLE orders (
    id       integer GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
    key      text    NOT NULL,
    order_id text    NOT NULL,
    charge   text    NOT NULL
);

-- UNIQUE is a second line of defense: it also holds against a process that was frozen for longer than its timeout.
CREATE UNIQUE INDEX holds_key ON holds (key);
CREATE UNIQUE INDEX orders_key ON orders (key);
