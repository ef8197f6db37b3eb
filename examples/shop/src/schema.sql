CREATE TABLE IF NOT EXISTS orders (
    id UUID PRIMARY KEY,
    email TEXT NOT NULL,
    total BIGINT NOT NULL,
    status TEXT NOT NULL DEFAULT 'placed' CHECK (status IN ('placed', 'paid', 'cancelled'))
);

-- The projection: what each customer owes and has spent.
CREATE TABLE IF NOT EXISTS customers (
    email TEXT PRIMARY KEY,
    owed BIGINT NOT NULL,
    spent BIGINT NOT NULL
);

-- Paid orders that could not be shipped.
CREATE TABLE IF NOT EXISTS tickets (
    order_id UUID NOT NULL,
    problem TEXT NOT NULL
);
