-- The shop creates `purchases` and `refunds` at its start.
CREATE VIEW revenue_by_month AS
SELECT to_char(booked AT TIME ZONE 'UTC', 'YYYY-MM') AS month,
       count(*) FILTER (WHERE sign > 0) AS purchases,
       count(*) FILTER (WHERE sign < 0) AS refunds,
       round(sum(sign * cents) / 100, 2) AS revenue
FROM (SELECT 1 AS sign, cents, booked FROM purchases UNION ALL SELECT -1, cents, booked FROM refunds) AS bookings
GROUP BY month
ORDER BY month;
