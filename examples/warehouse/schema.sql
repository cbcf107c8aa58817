-- The entries of the customers' logs `purchases` and `refunds`, each with the version of its latest change.
CREATE TABLE entries (
    log text,
    customer text,
    number bigint,
    version bigint NOT NULL,
    order_id text NOT NULL,
    cents bigint NOT NULL,
    booked timestamptz NOT NULL,
    PRIMARY KEY (log, customer, number)
);

-- In this version, a customer's log had no entries below this number. It keeps a late batch from bringing them back.
CREATE TABLE tombstones (
    log text,
    customer text,
    below bigint,
    version bigint NOT NULL,
    PRIMARY KEY (log, customer, below)
);

-- The highest `complete` of each log's feed.
CREATE TABLE scans (
    log text PRIMARY KEY,
    complete bigint NOT NULL
);

-- The entries that exist in the shop. Reports read this view.
CREATE VIEW bookings AS
SELECT log, customer, order_id, cents, booked
FROM entries e LEFT JOIN scans s USING (log)
WHERE e.version >= coalesce(s.complete, 0)
  AND NOT EXISTS (
    SELECT FROM tombstones t
    WHERE t.log = e.log AND t.customer = e.customer AND t.below > e.number AND t.version > e.version
  );

CREATE VIEW revenue_by_month AS
SELECT to_char(booked AT TIME ZONE 'UTC', 'YYYY-MM') AS month,
       count(*) FILTER (WHERE log = 'purchases') AS purchases,
       count(*) FILTER (WHERE log = 'refunds') AS refunds,
       round(sum(CASE log WHEN 'refunds' THEN -cents ELSE cents END) / 100, 2) AS revenue
FROM bookings
GROUP BY month
ORDER BY month;
