-- Applies one batch of the log $1. A change without an order deletes the entries below its number. $8 is `complete`.
WITH changes (customer, version, number, order_id, cents, booked) AS (
    SELECT * FROM unnest($2::text[], $3::bigint[], $4::bigint[], $5::text[], $6::bigint[], $7::timestamptz[])
), written AS (
    INSERT INTO entries
    SELECT DISTINCT ON (customer, number) $1::text, customer, number, version, order_id, cents, booked
    FROM changes WHERE order_id IS NOT NULL
    ORDER BY customer, number, version DESC
    ON CONFLICT (log, customer, number) DO UPDATE
    SET version = excluded.version, order_id = excluded.order_id, cents = excluded.cents, booked = excluded.booked
    WHERE excluded.version > entries.version
), deleted AS (
    INSERT INTO tombstones
    SELECT $1::text, customer, number, max(version)
    FROM changes WHERE order_id IS NULL
    GROUP BY customer, number
    ON CONFLICT (log, customer, below) DO UPDATE SET version = greatest(tombstones.version, excluded.version)
)
INSERT INTO scans
SELECT $1::text, $8::bigint WHERE $8::bigint IS NOT NULL
ON CONFLICT (log) DO UPDATE SET complete = greatest(scans.complete, excluded.complete)
